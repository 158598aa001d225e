//! Columns in `replace`, names in parameters and names in double quotes select only the right rows.

use quorate_test_support::skip::skipped;
use serde_json::{Value, json};

use super::attempt;
use super::clients::Store;
use crate::database::MySql;
use crate::user::{Ran, User};

fn run_task(task: &Value) -> Ran {
    let user = User::new();
    let file = user.file("a.json", &json!({"tasks": [task]}).to_string());
    user.run(&format!("quorate run {file}"))
}

fn stores() -> Option<[Store; 3]> {
    Some([Store::postgres(false)?, Store::mysql(MySql::start_mariadb()?, false)?, Store::sqlite()?])
}

#[test]
fn replace_converts_no_column() {
    let Some(stores) = stores() else { return skipped() };
    for store in &stores {
        store.run("create table t (id int, code varchar(9), old boolean);");
        let replace = |condition: &str, value| {
            store.run("delete from t;\ninsert into t values (1, '7', true), (2, '007', false);");
            let from = json!({"connection": "sqlite::memory:", "query": "select 3 as id"});
            let to = json!({"connection": store.url, "table": "t", "replace": condition});
            let ran =
                attempt(&User::new(), &json!({"from": from, "to": to, "params": {"n": value}}));
            (ran, store.run("select id from t order by id;"))
        };
        for (condition, value) in [
            ("t.code = :n", json!(7)),
            (":n = code", json!(7)),
            ("not (code <> :n)", json!(7)),
            ("(id, code) in (:n)", json!([[1, 7], [2, 7]])),
            ("code in (:n)", json!("[7, 8]")),
            ("old", json!(0)),
        ] {
            let (ran, ids) = replace(condition, value);
            ran.exits(0);
            assert_eq!(ids, "2\n3", "{}: {condition}", store.name);
        }
        if store.name == "my" {
            let (ran, ids) = replace("id >= :n", json!("1-05"));
            ran.exits(1).prints_stderr("with a non-numeric string");
            assert_eq!(ids, "1\n2");
        }
        for condition in ["id", "t.ID", "code = :n or (id)"] {
            let (ran, ids) = replace(condition, json!("7"));
            ran.exits(1).prints_stderr("write `upsert: [id]`");
            assert_eq!(ids, "1\n2");
        }
    }
}

#[test]
fn a_parameter_names_a_table_and_cannot_carry_sql() {
    let Some(stores) = stores() else { return skipped() };
    for store in &stores {
        let quote = if store.name == "my" { "`" } else { "\"" };
        let script = "create table identifier(:t) (n int); insert into IDENTIFIER(:t) values (:n)";
        let sql = |name| {
            let params = json!({"t": name, "n": 5});
            json!({"id": "a", "sql": {"connection": store.url, "query": script, "params": params}})
        };
        let run = |name| run_task(&sql(name));
        for (name, stored) in
            [("order", "order"), ("订单", "订单"), ("[a :n; 'b' --]", "a :n; 'b' --")]
        {
            run(json!(name)).exits(0);
            assert_eq!(store.run(&format!("select n from {quote}{stored}{quote};")), "5");
        }
        for name in [json!("x (n int); drop table 订单; --"), json!(""), json!(5), json!(["a"])] {
            run(name).exits(3).prints("no statement was run");
        }
        let from = json!({"connection": store.url, "query": "select n from identifier(:t)"});
        let to = json!({"connection": store.url, "table": "订单"});
        let copy = json!({"from": from, "to": to, "params": {"t": "order"}});
        run_task(&json!({"id": "a", "copy": copy})).exits(0);
        assert_eq!(store.run("select sum(n) from 订单;"), "10");
    }
}

#[test]
fn sqlite_reads_no_misspelled_column_as_a_string() {
    let Some(store) = Store::sqlite() else { return skipped() };
    store.run(
        "create table t (status text);\ninsert into t values ('keep'), ('old');
         create view kept as select * from t where status = \"keep\";",
    );
    let run = |query: &str| {
        run_task(&json!({"id": "a", "sql": {"connection": store.url, "query": query}}))
    };
    run(r#"delete from t where "statsu" <> 'keep'"#).exits(3).prints("no such column: statsu");
    run(r#"update t set status = "statsu""#).exits(3).prints("no such column: statsu");
    run(r#"select "status" from "kept""#).exits(0);
    assert_eq!(store.run("select status from t order by 1;"), "keep\nold");
}

#[test]
fn replace_in_sqlite_keeps_the_rows_of_the_next_interval() {
    let Some(store) = Store::sqlite() else { return skipped() };
    store.run(
        "create table t (ts timestamp, v int);
         insert into t values ('2026-12-01 00:00:00', 1), ('2026-12-02 00:00:00', 2);",
    );
    let query = "select '2026-12-01 12:00:00' as ts, 3 as v";
    let from = json!({"connection": "sqlite::memory:", "query": query});
    let to = json!({"connection": store.url, "table": "t", "replace": "ts >= :a and ts < :b"});
    let params = json!({"a": "2026-12-01T00:00:00Z", "b": "2026-12-02T00:00:00Z"});
    attempt(&User::new(), &json!({"from": from, "to": to, "params": params})).exits(0);
    assert_eq!(store.run("select v from t order by v;"), "2\n3");
}
