//! A condition selects the same rows on every database, judged by each one's own client.

use quorate_test_support::skip::skipped;
use serde_json::{Value, json};

use super::attempt;
use super::clients::Store;
use crate::database::MySql;
use crate::sql_client::Tasks;
use crate::user::User;

const ROWS: &str = "delete from things;
    insert into things (id, code, n, amount, day, seen, flag)
    values (1, '007', 7, 1.50, '2026-03-01', '2026-03-01 00:00:00', true),
      (2, '7', 70, 2.25, '2026-03-01', '2026-03-01 10:00:00', false),
      (3, '7b', null, null, '2026-03-02', '2026-03-02 00:00:00', null);";

/// Each has a condition, the values of `:a` and `:b`, and the rows that it selects.
fn cases() -> Vec<(&'static str, Value, &'static str)> {
    let day = json!(["2026-03-01T00:00:00Z", "2026-03-02T00:00:00Z"]);
    vec![
        ("code = :a", json!([7]), "2"),
        ("code = :a", json!(["007"]), "1"),
        (":a = code", json!([0]), ""),
        ("code <> :a", json!([7]), "13"),
        ("code in (:a)", json!([[7, 8]]), "2"),
        ("code in (:a, :b)", json!([7, "7b"]), "23"),
        ("code not in (:a)", json!([[7]]), "13"),
        ("code in (:a)", json!([[]]), ""),
        ("n = :a", json!(["7"]), "1"),
        ("n > :a", json!(["8"]), "2"),
        ("n = :a", json!([null]), ""),
        ("amount = :a", json!([1.5]), "1"),
        ("amount = :a", json!(["1.50"]), "1"),
        ("flag = :a", json!([true]), "1"),
        ("flag = :a", json!([false]), "2"),
        ("flag = :a", json!(["true"]), "1"),
        ("day = :a", json!(["2026-03-01"]), "12"),
        ("day >= :a and day < :b", day.clone(), "12"),
        ("seen >= :a and seen < :b", day.clone(), "12"),
        ("seen > :a and seen <= :b", day.clone(), "23"),
        ("seen between :a and :b", day.clone(), "123"),
        ("seen in (:a, :b)", day.clone(), "13"),
        ("seen in (:a)", json!([day]), "13"),
        ("seen = :a", json!(["2026-03-01T10:00:00"]), "2"),
        ("seen = :a", json!(["2026-03-01 10:00:00.000"]), "2"),
        ("seen = :a", json!(["2026-03-01T18:00:00+08:00"]), "2"),
        ("seen >= :a and seen < :b", json!(["2026-03-01", "2026-03-02"]), "12"),
        ("seen > :a and seen <= :b", json!(["2026-03-01", "2026-03-02"]), "23"),
        ("seen = :a", json!(["2026-03-02"]), "3"),
    ]
}

fn assert_conditions_agree(store: &Store, time: &str) {
    store.run(&format!(
        "create table things (id int, code varchar(9), n int, amount decimal(9,2), day date,
           seen {time}, flag boolean, opens time);"
    ));
    let (tasks, user, mut wrong) = (Tasks::on(&store.url), User::new(), Vec::new());
    let deleted = || {
        let left = store.run("select id from things;");
        String::from_iter("123".chars().filter(|id| !left.contains(*id)))
    };
    let nothing = json!({"connection": store.url, "query": "select * from things where 1 = 0"});
    for (condition, values, expected) in cases() {
        let names = ["a", "b"].map(str::to_owned).into_iter();
        let params = Value::Object(names.zip(values.as_array().unwrap().clone()).collect());
        store.run(ROWS);
        let query = format!("delete from things where {condition}");
        tasks.run(&json!({"query": query, "params": params})).exits(0);
        let by_sql = deleted();
        store.run(ROWS);
        let to = json!({"connection": store.url, "table": "things", "replace": condition});
        attempt(&user, &json!({"from": nothing, "to": to, "params": params})).exits(0);
        let found = [by_sql, deleted()];
        wrong.extend((found != [expected; 2]).then(|| format!("{condition} {params}: {found:?}")));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    for (condition, a, expected) in [
        ("n + 1 > :a", json!("9"), "2"),
        ("coalesce(n, 0) = :a", json!("0"), "3"),
        ("substr(code, 3, 1) = :a", json!(7), "1"),
        ("(select count(*) from (select id from things) t) >= :a", json!("3"), "123"),
        (
            "id in (select id from (select id, abs(n) as m from things) t where m < :a)",
            json!("9"),
            "1",
        ),
        ("opens = :a", json!("09:30"), "123"),
        ("opens > :a", json!("09:30"), ""),
    ] {
        store.run(&format!("{ROWS}\nupdate things set opens = '09:30:00';"));
        let query = format!("delete from things where {condition}");
        tasks.run(&json!({"query": query, "params": {"a": a}})).exits(0);
        assert_eq!(deleted(), expected, "{condition}");
    }
    store.run(ROWS);
    let all = json!({"query": "delete from things where id not in (:a)", "params": {"a": []}});
    tasks.run(&all).exits(1).prints_stderr("empty");
    for word in ["", "abc", "7,70"] {
        let query = "delete from things where n in (:a) or flag = :a";
        tasks.run(&json!({"query": query, "params": {"a": word}})).exits(1);
    }
    for (condition, word) in [("day >= :a", ""), ("seen < :a", "None")] {
        let query = format!("delete from things where {condition}");
        tasks.run(&json!({"query": query, "params": {"a": word}})).exits(1);
    }
    assert_eq!(deleted(), "");
    let guarded = "delete from things where :a = 'all' or n = :a";
    for (query, a) in [("delete from things where day = :a", "20260301"), (guarded, "all")] {
        let ran = tasks.run(&json!({"query": query, "params": {"a": a}}));
        assert_eq!(ran.code == Some(0), !deleted().is_empty(), "{query}");
        store.run(ROWS);
    }
}

fn assert_mysql_agrees(server: MySql) {
    let mut store = Store::mysql(server, false).unwrap();
    store.url += "&timezone=%2B00:00";
    assert_conditions_agree(&store, "datetime");
}

#[test]
fn conditions_on_postgresql() {
    let Some(mut store) = Store::postgres(false) else { return skipped() };
    store.url += "&timezone=UTC";
    assert_conditions_agree(&store, "timestamp");
}

#[test]
fn conditions_on_mariadb() {
    let Some(server) = MySql::start_mariadb() else { return skipped() };
    assert_mysql_agrees(server);
}

#[test]
fn conditions_on_mysql() {
    let Some(server) = MySql::start_mysql() else { return skipped() };
    assert_mysql_agrees(server);
}

#[test]
fn conditions_on_sqlite() {
    let Some(mut store) = Store::sqlite() else { return skipped() };
    store.url += "?timezone=UTC";
    assert_conditions_agree(&store, "datetime");
    let query = "create table if not exists t (ok boolean); delete from t where ok = :a; insert into t values (:a)";
    for _ in 0..2 {
        Tasks::on(&store.url).run(&json!({"query": query, "params": {"a": "true"}})).exits(0);
    }
    assert_eq!(store.run("select count(*) from t;"), "1");
}
