//! Task kinds that are not compiled into this build.

use serde_json::json;

use crate::user::User;

#[test]
fn disabled_task_kind_explains_how_to_enable_it() {
    let user = User::new();
    let sql = json!({"connection": "sqlite:x.db", "query": "select 1"});
    let file = json!({"name": "without", "tasks": [{"id": "ask", "sql": sql}]});
    let path = user.file("without.json", &file.to_string());
    user.run(&format!("quorate run {path}"))
        .exits(3)
        .prints_stderr("cargo build --release --features sql");
}
