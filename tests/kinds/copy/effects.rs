//! A copy has no effect but the one that its task describes.

use std::process::Command;

use quorate_test_support::skip::skipped;
use serde_json::{Value, json};

use super::clients::{Store, output, testdata};
use super::{attempt, command, copy};
use crate::database::MySql;
use crate::sql_client::Tasks;
use crate::sql_jdbc::jar;
use crate::user::{Running, User};

fn literals(query: &str) -> Value {
    json!({"connection": "sqlite::memory:", "query": query})
}

fn mariadb() -> Option<Store> {
    Store::mysql(MySql::start_mariadb()?, false)
}

fn assert_cascades_need_consent(store: &Store) {
    let user = User::new();
    store.run(
        "create table customers (id int primary key);
         create table orders (id int, foreign key (id) references customers (id) on delete cascade);
         insert into customers values (1);\ninsert into orders values (1);",
    );
    let mut to = json!({"connection": store.url, "table": "customers", "replace": true});
    let ran = copy(&user, &literals("select 1 as id"), &to).exits(1);
    assert!(ran.err.to_lowercase().contains("rows of orders"), "{}", ran.err);
    assert_eq!(store.run("select count(*) from orders;"), "1");
    to["cascade"] = json!(true);
    copy(&user, &literals("select 1 as id"), &to).exits(0);
    assert_eq!(store.run("select count(*) from orders;"), "0");
}

/// `slow` selects one row, and takes a second.
fn assert_copies_take_turns(store: &Store, slow: &str) {
    store.run("create table once (n int);");
    let from = json!({"connection": store.url, "query": slow});
    let to = json!({"connection": store.url, "table": "once", "replace": "n = 1"});
    let users = [User::new(), User::new()];
    let copies = users.each_ref().map(|user| {
        let mut command = command(user, &json!({"from": from, "to": to}));
        Running::of(command.env("QUORATE_IDEMPOTENCY_KEY", user.home.path()))
    });
    for copy in copies {
        copy.ends().exits(0);
    }
    assert_eq!(store.run("select count(*) from once;"), "1");
}

#[test]
fn replace_touches_only_its_own_rows_once() {
    let stores = Store::postgres(false).zip(mariadb()).zip(Store::sqlite());
    let Some(((postgres, mariadb), sqlite)) = stores else { return skipped() };
    [&postgres, &mariadb, &sqlite].into_iter().for_each(assert_cascades_need_consent);
    postgres.run("alter database shop set default_transaction_isolation = 'repeatable read'");
    assert_copies_take_turns(&postgres, "select 1 as n from pg_sleep(1)");
    mariadb.run("create table codes (c text); insert into codes values ('7'), ('007')");
    let to = json!({"connection": mariadb.url, "table": "codes", "replace": "c = :c"});
    attempt(&User::new(), &json!({"from": literals("select '7' c"), "to": to, "params": {"c": 7}}))
        .exits(0);
    assert_eq!(mariadb.run("select c from codes order by c"), "007\n7");
    mariadb.run("set global tx_isolation = 'READ-COMMITTED'");
    assert_copies_take_turns(&mariadb, "select 1 + sleep(1) as n");
}

#[test]
#[ignore = "long"]
fn jdbc_replace_refuses_a_cascade() {
    for name in ["h2", "hsqldb", "derby"] {
        let Some(store) = Store::embedded(name) else { return skipped() };
        assert_cascades_need_consent(&store);
    }
}

#[test]
fn times_follow_the_zones_that_connections_name() {
    let Some((to, from)) = Store::postgres(false).zip(mariadb()) else { return skipped() };
    let user = User::new();
    from.run(
        "set time_zone = '+08:00'; create table times (a timestamp, b datetime);
         insert into times values ('2026-06-01 10:00', '2026-06-01 10:00')",
    );
    to.run("create table times (a timestamp, b timestamptz)");
    let copied = |source: &str, target: &str| {
        let from = json!({"connection": from.url.clone() + source, "query": "select * from times"});
        let table =
            json!({"connection": to.url.clone() + target, "table": "times", "replace": true});
        copy(&user, &from, &table)
    };
    copied("&timezone=%2B08:00", "&timezone=Asia/Shanghai").exits(0);
    copied("", "").exits(1).prints_stderr("needs a time zone, and none is named");
    let rows = to.run("set timezone = 'Asia/Shanghai'; select * from times");
    assert_eq!(rows, "2026-06-01 10:00:00|2026-06-01 10:00:00+08");

    // A time parameter keeps its instant, and a text column stores it unchanged.
    let tasks = Tasks::on(&from.url);
    from.run("set global sql_mode = 'STRICT_ALL_TABLES'; create table notes (t text)");
    for (query, at) in [
        ("delete from times where a = :at", "2026-06-01T10:00:00+08:00"),
        ("insert into times (a) values (:at)", "2026-06-02T00:00:00Z"),
        ("insert into times (a) values (:at)", "2026-06-03T08:00:00+08:00"),
        ("insert into notes values (:at)", "2026-06-03T08:00:00+08:00"),
    ] {
        tasks.run(&json!({"query": query, "params": {"at": at}, "once": true})).exits(0);
    }
    let rows = from.run("select a from times; select t from notes");
    assert_eq!(rows, "2026-06-02 00:00:00\n2026-06-03 00:00:00\n2026-06-03T08:00:00+08:00");
}

#[test]
fn replace_deletes_the_hours_that_the_query_reads() {
    let Some((postgres, sqlite)) = Store::postgres(false).zip(Store::sqlite()) else {
        return skipped();
    };
    let (user, window) = (User::new(), "at >= :from and at < :to");
    postgres.run(
        "create table hours as
         select generate_series('2026-01-01'::timestamptz, '2026-01-05', '1 hour') as at",
    );
    for store in [&postgres, &sqlite] {
        store.run("create table copied (at timestamp);");
        let from = json!({"connection": postgres.url, "query": format!("select * from hours where {window}")});
        let url = store.url.clone() + if store.name == "pg" { "&timezone=UTC" } else { "" };
        let to = json!({"connection": url, "table": "copied", "replace": window});
        for day in [2, 3, 2] {
            let [start, end] = [day, day + 1].map(|day| format!("2026-01-0{day}T00:00:00+08:00"));
            let task = json!({"from": from, "to": to, "params": {"from": start, "to": end}});
            assert!(!attempt(&user, &task).exits(0).err.contains("meet `replace`"));
        }
        assert_eq!(store.run("select count(*), count(distinct at) from copied;"), "48|48");
    }
    sqlite.run("insert into copied values ('2026-01-09T00:00:00');");
    let from = json!({"connection": postgres.url, "query": "select * from hours"});
    let to = json!({"connection": sqlite.url, "table": "copied", "replace": "at < :to"});
    let task = json!({"from": from, "to": to, "params": {"to": "2026-01-09T12:00:00"}});
    attempt(&user, &task).exits(0);
    assert_eq!(sqlite.run("select count(*), max(at) from copied;"), "97|2026-01-05 00:00:00+00:00");
    let to = json!({"connection": sqlite.url, "table": "copied", "replace": "at is null"});
    copy(&user, &literals("select 'a' as at"), &to)
        .exits(0)
        .prints_stderr("only 0 of the 1 new rows");
}

#[test]
fn rounding_needs_consent_for_its_column() {
    let Some(store) = Store::postgres(false) else { return skipped() };
    let user = User::new();
    store.run("create table t (n int, d numeric(5,2), seen timestamp(0), days date[])");
    let from = literals(
        "select 1.5 n, '1.005' d, '2026-12-31 23:59:59.9' seen, '{2026-01-01 10:00}' days",
    );
    let mut to =
        json!({"connection": store.url, "table": "t", "allow_rounding": ["n", "d", "seen"]});
    copy(&user, &from, &to).exits(1).prints_stderr("would be stored as \"{2026-01-01}\"");
    to["allow_rounding"] = json!(true);
    copy(&user, &from, &to).exits(0);
    assert_eq!(store.run("select * from t"), "2|1.01|2026-12-31 23:59:59|{2026-01-01}");
}

#[test]
fn jdbc_driver_that_changes_values_is_caught() {
    let Some((store, jar)) = Store::embedded("h2").zip(jar("h2")) else { return skipped() };
    let user = User::new();
    let home = user.home.path();
    output(Command::new("javac").args(["-cp", &jar, "-d"]).arg(home).arg(testdata("Lossy.java")));
    store.run("create table t (id int, note varchar(9), seen timestamp(3));");
    let url = format!("{} jars={} driver=Lossy", store.url, home.display());
    let mut to = json!({"connection": url, "table": "t"});
    let rows = |second: &str| {
        literals(&format!("select 1 id, 'a' note, null seen union all select {second}"))
    };
    let late = rows("2, 'b', '2026-12-31 23:59:59.999'");
    for (from, message) in [
        (&late, "nearest row has \"2027-01-01 00:00:00\""),
        (&rows("2, 'padded', null"), "nearest row has \"padded  \""),
        (&rows("2, '', null"), "nearest row has NULL"),
        (&rows("2, 'dropped', null"), "was not stored"),
    ] {
        copy(&user, from, &to).exits(1).prints_stderr("row 2, column").prints_stderr(message);
    }
    to["allow_rounding"] = json!(["seen"]);
    copy(&user, &late, &to).exits(0);
    assert_eq!(store.run("select count(*) from t;"), "2");
}

#[test]
fn jdbc_runs_the_statement_after_a_begin() {
    let Some(store) = Store::embedded("h2") else { return skipped() };
    let script = "create table s (v int); insert into s values (1);
        BEGIN TRANSACTION\ndelete from s; insert into s values (2); COMMIT\ninsert into s values (3)";
    Tasks::on(&store.url).query(script);
    assert_eq!(store.run("select v from s order by v;"), "2\n3");
}
