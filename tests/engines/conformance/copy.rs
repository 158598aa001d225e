//! The table of values as the parameters of a copy, and then as its rows.

use quorate_test_support::database::Postgres;
use quorate_test_support::skip::skipped;
use serde_json::{Value, json};

use super::findings::Findings;
use super::table::{samples, workflow};
use crate::user::User;

/// PostgreSQL is the source, because its `COPY` takes the parameters as literals.
#[test]
fn copy_receives_every_value() {
    let Some(server) = Postgres::start() else { return skipped() };
    server.query("create table direct (k text, v text); create table filed (like direct)");
    let params: Value = samples().iter().map(|it| (it.name, it.expression())).collect();
    let rows =
        samples().into_iter().map(|it| format!("select '{0}' as k, :{0}::text as v", it.name));
    let from =
        json!({"connection": server.url(), "query": Vec::from_iter(rows).join(" union all ")});
    let to = |table: &str| json!({"connection": server.url(), "table": table});
    let file = json!({"csv": "é a.csv"});
    let tasks = [
        json!({"id": "direct", "copy": {"from": from, "to": to("direct"), "params": params}}),
        json!({"id": "export", "copy": {"from": from, "to": file, "params": params}}),
        json!({
            "id": "import", "needs": "export", "inputs": ["export"],
            "copy": {"from": file, "to": to("filed")},
        }),
    ];
    let (user, mut findings) = (User::new(), Findings::default());
    let path = user.file("w.yaml", &workflow(&tasks).to_string());
    user.run(&format!("quorate run {path}")).exits(0);
    for table in ["direct", "filed"] {
        let got = server.query(&format!("select json_object_agg(k, v) from {table}"));
        let got: Value = serde_json::from_str(&got).unwrap();
        for sample in samples() {
            let mut value = got.get(sample.name).cloned();
            if let Some(Value::String(text)) = value.as_ref().filter(|_| !sample.value.is_string())
            {
                value = serde_json::from_str(text).ok();
            }
            findings.compare(format_args!("{table}, {}", sample.name), &value, &Some(sample.value));
        }
    }
    findings.finish();
}
