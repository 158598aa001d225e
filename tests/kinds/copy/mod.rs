//! `copy` tasks, judged by the rows and files that they leave.

mod clients;
mod comparisons;
mod csv;
mod cursor;
mod effects;
mod files;
mod matrix;
mod names;
mod upsert;
mod values;

use std::fs;
use std::process::{Command, Stdio};

use quorate_model::workflow::Action;
use serde_json::{Value, json};

use crate::sql_client::Tasks;
use crate::user::{Ran, Running, User};

/// A database, which the test sets up and checks with `sql` tasks.
struct Database {
    /// The connection that a copy uses.
    url: String,
    tasks: Tasks,
}

impl Database {
    fn at(url: &str) -> Self {
        Self { url: url.to_owned(), tasks: Tasks::on(url) }
    }

    fn sqlite(user: &User) -> Self {
        Self::at(&format!("sqlite:{}/shop.db", user.home.path().display()))
    }

    #[track_caller]
    fn query(&self, query: &str) -> Value {
        self.tasks.query(query)
    }

    #[track_caller]
    fn count(&self, rows: &str) -> Value {
        self.query(&format!("select count(*) as n from {rows}"))["n"].clone()
    }

    fn source(&self, query: &str) -> Value {
        json!({"connection": self.url, "query": query})
    }

    /// Returns a target whose rows are all replaced.
    fn target(&self, table: &str) -> Value {
        json!({"connection": self.url, "table": table, "replace": true})
    }
}

/// Compiles a copy and runs one attempt in the user's home.
fn attempt(user: &User, copy: &Value) -> Ran {
    Running::of(&mut command(user, copy)).ends()
}

fn command(user: &User, copy: &Value) -> Command {
    stored_command(user, &stored(copy))
}

/// Returns the parameters that a copy compiles to.
fn stored(copy: &Value) -> Value {
    let file = json!({"tasks": [{"id": "a", "copy": copy}]}).to_string();
    let definition = quorate_api::spec::parse(&file, Some("w")).unwrap().definition;
    let Action::Work { params, .. } = &definition.tasks[0].action else { panic!("{file}") };
    params.value()
}

fn stored_command(user: &User, spec: &Value) -> Command {
    let spec = user.file("spec.json", &spec.to_string());
    let mut command = user.command(&format!("quorate task copy {spec}"));
    command
        .current_dir(user.home.path())
        .env("QUORATE_IDEMPOTENCY_KEY", "run/copy")
        .env("QUORATE_FENCING_TOKEN", "1")
        .env("QUORATE_OUTPUT", user.file("output", "{}"))
        .stdin(Stdio::null());
    command
}

fn copy(user: &User, from: &Value, to: &Value) -> Ran {
    attempt(user, &json!({"from": from, "to": to}))
}

fn read(user: &User, name: &str) -> String {
    fs::read_to_string(user.home.path().join(name)).unwrap()
}

/// A table `numbers` with `n` from 1 to 10,000, which is more than one batch.
const NUMBERS: &str = "create table digits (d int); create table numbers (n int);
    insert into digits values (0), (1), (2), (3), (4), (5), (6), (7), (8), (9);
    insert into numbers select 1 + a.d + 10 * b.d + 100 * c.d + 1000 * e.d
    from digits a, digits b, digits c, digits e";

const DAILY: &str = r#"
name: daily
params: {suffix: eu}
env: {SHOP: "URL"}
tasks:
  - id: export
    copy:
      from: {connection: SHOP, file: few.sql}
      to: {csv: out/few.csv}
      params: {wanted: "${{ [1, 2, 3] }}"}
  - id: import
    needs: export
    inputs: [export]
    copy:
      from: {csv: out/few.csv}
      to: {connection: SHOP, table: "order_${{ params.suffix }}", replace: n < 10}
  - id: each
    needs: import
    for_each: [10, 20]
    copy:
      from: {connection: SHOP, query: "select n from numbers where n = :n"}
      to: {connection: SHOP, table: order_eu, replace: "n = :n"}
      params: {n: "${{ item }}"}
      once: true
outputs: {import: "${{ tasks.import.outputs }}", exported: "${{ tasks.export.outputs.count }}"}
"#;

#[test]
fn a_workflow_passes_rows_through_an_artifact_and_can_run_again() {
    let user = User::new();
    let shop = Database::sqlite(&user);
    shop.query(&format!("{NUMBERS}; create table order_eu (n int)"));
    user.file("few.sql", "select n from numbers where n in (:wanted); -- three");
    let run = format!("quorate run {}", user.file("daily.yaml", &DAILY.replace("URL", &shop.url)));
    for deleted in [0, 3] {
        let ran = user.run(&run).exits(0).prints("exported=3");
        ran.prints(&format!("import={}", json!({"count": 3, "deleted": deleted})));
        assert_eq!(shop.query("select sum(n) as n from order_eu")["n"], 36);
    }
    user.run(&format!("{run} -p suffix=eu;--")).exits(3).prints("is not a table name");
}

#[test]
fn a_copy_within_one_sqlite_file_does_not_block_itself() {
    let user = User::new();
    let shop = Database::sqlite(&user);
    shop.query(&format!("{NUMBERS}; create table wide (t text)"));
    let from = shop.source("select hex(zeroblob(400)) as t from numbers");
    copy(&user, &from, &shop.target("wide")).exits(0);
    copy(&user, &shop.source("select * from wide"), &shop.target("wide")).exits(0);
    assert_eq!(shop.count("wide where length(t) = 800"), 10_000);
}

#[test]
fn a_failed_export_leaves_no_file() {
    let user = User::new();
    let shop = Database::sqlite(&user);
    shop.query(NUMBERS);
    let from = shop.source("select json(iif(n = 10000, '{', n)) from numbers");
    copy(&user, &from, &json!({"csv": "out/a.csv"})).exits(1).prints_stderr("malformed JSON");
    assert_eq!(fs::read_dir(user.home.path().join("out")).unwrap().count(), 0);
}
