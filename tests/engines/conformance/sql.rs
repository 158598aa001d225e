//! The table of values as SQL parameters, on every database.

use quorate_test_support::database::{MySql, Postgres};
use quorate_test_support::skip::skipped;
use serde_json::{Value, json};

use super::findings::Findings;
use super::table::{Sample, samples, workflow};
use crate::user::User;

/// The differences between the databases.
struct Database {
    url: String,
    /// An expression for the bytes of `VALUE` in hex, which the reading of results cannot alter.
    hex: &'static str,
    has_booleans: bool,
    has_decimals: bool,
}

impl Database {
    /// Returns the documented form in which a value arrives.
    fn received(&self, Sample { value, .. }: &Sample) -> Value {
        match value {
            Value::Bool(flag) if !self.has_booleans => json!(u8::from(*flag)),
            // A result has such a decimal as a string. `next` shows that it was a number.
            Value::Number(number) if number.is_u64() && !number.is_i64() => {
                json!(value.to_string())
            }
            Value::Array(_) | Value::Object(_) => json!(value.to_string()),
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => value.clone(),
        }
    }

    /// Returns each cell's name, its SQL expression and the right result.
    fn cells(&self) -> Vec<(String, String, Value)> {
        let mut cells = Vec::new();
        for sample in samples() {
            let (name, value) = (sample.name, &sample.value);
            let mut add =
                |kind: &str, sql, right| cells.push((format!("{kind}_{name}"), sql, right));
            add("value", format!(":{name}"), self.received(&sample));
            if let Some(text) = value.as_str() {
                let stored = format!("(select v from texts where k = '{name}')");
                add("stored", self.hex.replace("VALUE", &stored), json!(hex::encode(text)));
                let listed =
                    format!("(select count(*) from texts where k = '{name}' and v in (:texts))");
                add("listed", listed, json!(1));
            }
            if value.is_u64() && !value.is_i64() && self.has_decimals {
                let next = value.as_u64().unwrap() + 1;
                add("next", format!(":{name} + :one"), json!(next.to_string()));
            }
        }
        cells
    }

    fn assert_receives_every_value(&self) {
        let texts: Vec<_> = samples().into_iter().filter(|it| it.value.is_string()).collect();
        let mut params: Value = samples().iter().map(|it| (it.name, it.expression())).collect();
        params["texts"] = texts.iter().map(Sample::expression).collect();
        params["one"] = json!(1);
        let sql = |query: &str| json!({"connection": self.url, "query": query, "params": params});
        let rows: Vec<_> = texts.iter().map(|it| format!("('{0}', :{0})", it.name)).collect();
        let mut store = sql(&format!("insert into texts values {}", rows.join(", ")));
        store["once"] = json!(true);
        let cells = self.cells();
        let columns: Vec<_> =
            cells.iter().map(|(name, sql, _)| format!("{sql} as {name}")).collect();
        let select = sql(&format!("select {}", columns.join(", ")));
        let (user, mut findings) = (User::new(), Findings::default());
        let file = user.home.path().join("received.json");
        let all = "${{ [tasks.task.outputs, tasks.sensor.outputs, tasks.each.outputs[0]] | json }}";
        let tasks = [
            json!({"id": "table", "sql": sql("create table texts (k text, v text)")}),
            json!({"id": "store", "needs": "table", "sql": store}),
            json!({"id": "task", "needs": "store", "sql": select}),
            json!({"id": "sensor", "needs": "store", "wait": {"sql": select, "timeout": "30s"}}),
            json!({"id": "each", "needs": "store", "for_each": [1], "sql": select}),
            json!({
                "id": "save", "needs": ["task", "sensor", "each"], "env": {"ALL": all, "FILE": file},
                "run": r#"printf %s "$ALL" > "$FILE""#,
            }),
        ];
        let mut workflow = workflow(&tasks);
        workflow["accept_warnings"] = json!("unused-bind");
        let path = user.file("w.yaml", &workflow.to_string());
        user.run(&format!("quorate run {path}")).exits(0);
        let all: [Value; 3] = serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap();
        for (task, outputs) in ["task", "sensor", "loop"].into_iter().zip(all) {
            for (name, _, right) in &cells {
                let got = outputs["rows"][0].get(name);
                findings.compare(format_args!("{task}, {name}"), &got, &Some(right));
            }
        }
        findings.finish();
    }
}

fn assert_on_mysql(server: &MySql) {
    let user = User::new();
    let create = "create database shop character set utf8mb4";
    let task = json!({"id": "a", "sql": {"connection": server.url("mysql"), "query": create}});
    user.run_with_stdin("quorate run -", &workflow(&[task]).to_string()).exits(0);
    let (url, hex) = (server.url("shop"), "lower(hex(VALUE))");
    Database { url, hex, has_booleans: false, has_decimals: true }.assert_receives_every_value();
}

#[test]
fn sql_receives_every_value_on_sqlite() {
    let folder = tempfile::tempdir().unwrap();
    let (url, hex) = (format!("sqlite:{}/a.db", folder.path().display()), "lower(hex(VALUE))");
    Database { url, hex, has_booleans: false, has_decimals: false }.assert_receives_every_value();
}

#[test]
fn sql_receives_every_value_on_postgres() {
    let Some(server) = Postgres::start() else { return skipped() };
    let (url, hex) = (server.url(), "encode(convert_to(VALUE, 'UTF8'), 'hex')");
    Database { url, hex, has_booleans: true, has_decimals: true }.assert_receives_every_value();
}

#[test]
fn sql_receives_every_value_on_mariadb() {
    let Some(server) = MySql::start_mariadb() else { return skipped() };
    assert_on_mysql(&server);
}

#[test]
fn sql_receives_every_value_on_mysql() {
    let Some(server) = MySql::start_mysql() else { return skipped() };
    assert_on_mysql(&server);
}
