//! Copies with a cursor, judged by each database's own client.

use std::process::{Command, Stdio};

use quorate_test_support::skip::skipped;
use serde_json::{Value, json};

use super::clients::Store;
use super::{read, stored, stored_command};
use crate::database::{MySql, Postgres};
use crate::user::{Ran, Running, User, until};

/// Runs a copy to which the cluster has told these facts.
fn load(user: &User, copy: &Value, facts: &Value) -> Ran {
    let mut spec = stored(copy);
    spec["progress"] = facts.clone();
    Running::of(&mut stored_command(user, &spec)).ends()
}

fn outputs(user: &User) -> Value {
    serde_json::from_str(&read(user, "output")).unwrap()
}

fn task(url: &str, guard: (&str, &str)) -> Value {
    let mut from = json!({"connection": url, "query": "select * from orders", "cursor": "changed"});
    from[guard.0] = json!(guard.1);
    json!({"from": from, "to": {"connection": url, "table": "copied", "upsert": ["id"]}})
}

fn assert_only_changes_are_loaded(store: &Store, time: &str) {
    for table in ["orders", "copied"] {
        store.run(&format!("create table {table} (id int primary key, n int, changed {time});"));
    }
    let (user, task, counts) =
        (User::new(), task(&store.url, ("overlap", "10m")), json!({"counts": true}));
    let rows = |table: &str| store.run(&format!("select id, n from {table} order by id;"));
    let assert_loads = |task: &Value, facts: &Value, expected: [u32; 3]| {
        load(&user, task, facts).exits(0);
        let found = outputs(&user);
        assert_eq!(json!([found["count"], found["inserted"], found["updated"]]), json!(expected));
    };
    assert_loads(&task, &counts, [0, 0, 0]);
    store.run(
        "insert into orders values (1, 1, '2026-03-01 08:00:00'), (2, 2, '2026-03-01 10:00:00');",
    );
    assert_loads(&task, &counts, [2, 2, 0]);
    assert_loads(&task, &counts, [1, 0, 0]);

    // Row 3 has committed late, and row 4 has the cursor's own value.
    store.run(
        "insert into orders values (3, 3, '2026-03-01 09:55:00'), (4, 4, '2026-03-01 10:00:00');
         update orders set n = 9, changed = '2026-03-01 12:00:00' where id = 1;",
    );
    let mut unmet = task.clone();
    unmet["expect"] = json!("response.count == 0");
    load(&user, &unmet, &counts).exits(1);
    assert_loads(&task, &json!({"counts": false}), [4, 2, 1]);
    assert_loads(&task, &json!({"counts": true, "is_older": true}), [4, 0, 0]);
    assert_loads(&task, &counts, [4, 0, 0]);
    assert_loads(&task, &counts, [1, 0, 0]);

    // Neither a row from the future nor one without a time hides another.
    store.run("insert into orders values (5, 5, '2037-01-01 00:00:00'), (6, 6, null);");
    assert_loads(&task, &counts, [3, 2, 0]);
    store.run("insert into orders values (7, 7, '2036-01-01 00:00:00');");
    assert_loads(&task, &counts, [3, 1, 0]);
    assert_eq!(rows("copied"), rows("orders"));

    // Each of these leaves wrong rows behind the position.
    let second = json!({"counts": true, "slot": "second"});
    assert_loads(&task, &second, [7, 0, 0]);
    store.run("delete from copied;");
    assert_loads(&task, &counts, [7, 7, 0]);
    assert_loads(&task, &second, [7, 0, 0]);
    let mut doubled = task.clone();
    doubled["from"]["query"] = json!("select id, 2 * n as n, changed from orders");
    assert_loads(&doubled, &counts, [7, 0, 7]);
    assert_loads(&task, &counts, [7, 0, 7]);
    store.run("alter table orders add m int default 1;\nalter table copied add m int;");
    assert_loads(&task, &counts, [7, 0, 7]);

    let reset = json!({"counts": true, "reset": [1, "2026-03-01 12:00:00"]});
    assert_loads(&task, &reset, [4, 0, 0]);
    assert_loads(&task, &reset, [3, 0, 0]);

    let mut by_id = task;
    by_id["from"]["cursor"] = json!("id");
    load(&user, &by_id, &counts).exits(1).prints_stderr("the column has numbers");
    by_id["from"]["overlap"] = json!(1);
    assert_loads(&by_id, &counts, [7, 0, 0]);
    assert_loads(&by_id, &counts, [2, 0, 0]);

    // A rebuilt table has a row for unknown orders, and a rebuilt source counts from 1.
    store.run("delete from copied;\ninsert into copied (id) values (0);");
    assert_loads(&by_id, &counts, [7, 7, 0]);
    store.run("delete from orders;\ninsert into orders (id, n) values (1, 50);");
    assert_loads(&by_id, &counts, [1, 0, 1]);
    by_id["from"]["query"] = json!("select * from orders order by id limit 100");
    load(&user, &by_id, &counts).exits(1).prints_stderr("remove the LIMIT");
}

#[test]
fn postgresql_loads_only_changes() {
    let Some(store) = Store::postgres(false) else { return skipped() };
    assert_only_changes_are_loaded(&store, "timestamptz");
}

#[test]
fn mariadb_loads_only_changes() {
    let Some(server) = MySql::start_mariadb() else { return skipped() };
    assert_only_changes_are_loaded(&Store::mysql(server, false).unwrap(), "datetime");
}

#[test]
#[ignore = "long"]
fn mysql_loads_only_changes() {
    let Some(server) = MySql::start_mysql() else { return skipped() };
    assert_only_changes_are_loaded(&Store::mysql(server, false).unwrap(), "datetime");
}

#[test]
fn sqlite_loads_only_changes() {
    let Some(store) = Store::sqlite() else { return skipped() };
    assert_only_changes_are_loaded(&store, "datetime");
}

#[test]
fn a_time_ahead_of_an_unknown_clock_hides_no_row() {
    let Some(store) = Store::sqlite() else { return skipped() };
    store.run(
        "create table orders (id int primary key, changed datetime);
         create table copied (id int primary key, changed datetime);",
    );
    let (user, task) = (User::new(), task(&store.url, ("overlap", "10m")));
    let future = json!({"counts": true, "reset": [1, "2037-01-01 00:00:00"]});
    // The application writes the time of Los Angeles.
    for (id, hours, facts) in
        [(1, -1, json!({"counts": true})), (2, -8, json!({"counts": true})), (3, -8, future)]
    {
        store.run(&format!("insert into orders values ({id}, datetime('now', '{hours} hours'));"));
        load(&user, &task, &facts).exits(0);
        assert_eq!(store.run("select count(*) from copied;"), id.to_string());
    }
}

#[test]
fn the_clock_of_postgresql_finds_a_row_that_commits_late() {
    use std::io::Write as _;
    let Some(postgres) = Postgres::start() else { return skipped() };
    postgres.query(
        "create table orders (id int primary key, changed timestamptz default now());
         create table copied (like orders including all);
         create role reader login; grant all on all tables in schema public to reader",
    );
    let (user, counts) = (User::new(), json!({"counts": true}));
    let mut task = task(&postgres.url(), ("clock", "database"));
    let mut psql = Command::new("psql");
    let mut slow = psql.args(["-Xq", &postgres.url()]).stdin(Stdio::piped()).spawn().unwrap();
    let mut session = slow.stdin.take().unwrap();
    session.write_all(b"begin; insert into orders values (1);\n").unwrap();
    until("the transaction is older than the margin", || {
        let old = "select count(*) from pg_stat_activity where now() - xact_start > '3 s'";
        (postgres.query(old) == "1").then_some(())
    });
    postgres.query("insert into orders values (2)");
    load(&user, &task, &counts).exits(0);
    assert_eq!(postgres.query("select id from copied"), "2");
    session.write_all(b"commit;\n").unwrap();
    drop(session);
    assert!(slow.wait().unwrap().success());
    load(&user, &task, &counts).exits(0);
    assert_eq!(postgres.query("select count(*) from copied"), "2");
    load(&user, &task, &counts).exits(0);
    assert!(outputs(&user)["count"].as_u64().unwrap() < 2);

    task["from"]["connection"] = json!(format!("{}&user=reader", postgres.url()));
    load(&user, &task, &counts).exits(1).prints_stderr("GRANT pg_read_all_stats");
}

#[test]
fn changed_dates_are_reported_until_the_cluster_has_them() {
    let Some(store) = Store::sqlite() else { return skipped() };
    store.run(
        "create table copied (id int primary key, day date, n int);
         insert into copied values (1, '1970-01-02', 1), (2, '1970-01-04', 2), (3, '1970-01-08', 3);",
    );
    let rows = "with r (id, day, n) as (values (1, '1970-01-06', 1), (2, '1970-01-04', 2)) select * from r";
    let to =
        json!({"connection": store.url, "table": "copied", "upsert": ["id"], "dated_by": "day"});
    let task = json!({"from": {"connection": "sqlite::memory:", "query": rows}, "to": to});
    let (user, day) = (User::new(), 86_400_000);
    // The first load stands for one whose worker dies after the commit.
    for _ in 0..2 {
        load(&user, &task, &json!({"counts": true})).exits(0);
        assert_eq!(
            outputs(&user)["quorate_changed"]["days"],
            json!([[day, 2 * day], [5 * day, 6 * day]])
        );
    }
    let receipt = &outputs(&user)["quorate_changed"]["receipt"];
    load(&user, &task, &json!({"counts": true, "receipts": [receipt]})).exits(0);
    assert_eq!(outputs(&user).get("quorate_changed"), None);
}
