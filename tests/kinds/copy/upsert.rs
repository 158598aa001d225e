//! `upsert`, judged by each database's own client.

use quorate_test_support::skip::skipped;
use serde_json::{Value, json};

use super::clients::Store;
use super::{attempt, command, read};
use crate::database::MySql;
use crate::user::{Running, User};

const STOCK: &str = "create table stock (id int primary key, code varchar(9) unique, n int, \
     note varchar(9) default 'new');
     insert into stock values (1, 'a', 1, 'old'), (2, 'b', 2, 'old');";

fn task(store: &Store, table: &str, key: &[&str], query: &str) -> Value {
    let from = json!({"connection": "sqlite::memory:", "query": query});
    json!({"from": from, "to": {"connection": store.url, "table": table, "upsert": key}})
}

/// Returns an upsert of rows with `id`, `code` and `n`.
fn stock(store: &Store, rows: &str) -> Value {
    task(
        store,
        "stock",
        &["id"],
        &format!("with r (id, code, n) as (values {rows}) select * from r"),
    )
}

fn assert_rows_are_updated_by_key(store: &Store) {
    let user = User::new();
    store.run(STOCK);
    let rows = || store.run("select * from stock order by id;");
    for (inserted, updated) in [(1, 1), (0, 2)] {
        attempt(&user, &stock(store, "(3, 'c', 3), (1, 'a', 9)")).exits(0);
        let outputs: Value = serde_json::from_str(&read(&user, "output")).unwrap();
        assert_eq!(outputs, json!({"count": 2, "inserted": inserted, "updated": updated}));
        assert_eq!(rows(), "1|a|9|old\n2|b|2|old\n3|c|3|new");
    }
    let (before, mut unmet) = (rows(), stock(store, "(1, 'a', 0), (4, 'd', 0)"));
    unmet["expect"] = json!("response.inserted == 0");
    for (task, message) in [
        (
            stock(store, "(1, 'a', 0), (4, 'd', 0), (4, 'e', 0)"),
            "2 rows of the source have the same key, id = \"4\"",
        ),
        (stock(store, "(1, 'a', 5), (1, 'a', 6)"), "the same key, id = \"1\""),
        (stock(store, "(1, 'a', 0), (null, 'd', 0)"), "needs a key in every row"),
        // The new row collides with row 2 in another unique index.
        (stock(store, "(1, 'a', 0), (4, 'b', 0)"), "code"),
        (stock(store, "(1, 'a', 0), (4, 'd', 0.5)"), "row 2"),
        (
            task(store, "stock", &["n"], "select 7 id, 2 n"),
            "no primary key or unique index on exactly [n]",
        ),
        (task(store, "stock", &["id", "n"], "select 7 id, 2 n"), "use the key [code] or [id]"),
        (task(store, "stock", &["id"], "select 2 n"), "no column for the key"),
        (task(store, "stock", &["ident"], "select 2 n"), "has no column \"ident\""),
        (unmet, "response.inserted is 1"),
    ] {
        attempt(&user, &task).exits(1).prints_stderr(message);
        assert_eq!(rows(), before, "{message}");
    }
    store.run("create table tags (a int, b varchar(9), unique (b, a));\ninsert into tags values (1, 'x');");
    let tags = |query| attempt(&user, &task(store, "tags", &["a", "b"], query));
    tags("select 1 a, 'x' b union all select 1, 'y'").exits(0);
    tags("select 2 a, 'x' b union all select 2, 'x'").exits(1).prints_stderr("the same key");
    tags("select 2 a, 'x' b where false").exits(0);
    assert_eq!(store.run("select * from tags order by b;"), "1|x\n1|y");
}

/// Kills a copy of many batches at growing delays, until one is left to finish.
fn assert_kills_leave_all_or_nothing(store: &Store) {
    const ROWS: u32 = 20_000;
    let user = User::new();
    store.run("create table big (id int primary key, n int);\ninsert into big values (1, 0), (20000, 0), (-1, 0);");
    let query = format!(
        "with recursive r (id) as (select 1 union all select id + 1 from r where id < {ROWS}) \
         select id, 1 as n from r"
    );
    let (task, done) = (task(store, "big", &["id"], &query), format!("{}|{ROWS}", ROWS + 1));
    let sums = || store.run("select count(*), sum(n) from big;");
    let mut undone = 0;
    for step in 0..40 {
        let mut running = Running::of(&mut command(&user, &task));
        std::thread::sleep(std::time::Duration::from_secs_f64(0.02 * 1.4_f64.powi(step)));
        running.child.kill().unwrap();
        running.status();
        if sums() == done {
            break;
        }
        assert!(["3|0", &done].contains(&sums().as_str()), "{}", sums());
        undone += 1;
    }
    assert!(undone > 0);
    attempt(&user, &task).exits(0);
    assert_eq!(sums(), done);
}

fn assert_mysql_upserts(server: MySql) {
    let mut store = Store::mysql(server, false).unwrap();
    store.url += "&timezone=%2B00:00";
    assert_rows_are_updated_by_key(&store);
    assert_kills_leave_all_or_nothing(&store);
    store.run(
        "create table seen (code varchar(9) primary key,
           at timestamp not null default current_timestamp on update current_timestamp);
         insert into seen (code) values ('a')",
    );
    let seen = |query| attempt(&User::new(), &task(&store, "seen", &["code"], query));
    seen("select 'a' code, '2020-01-02 03:04:05' at").exits(0);
    seen("select 'b' code union all select 'B'").exits(1).prints_stderr("the same key");
    assert_eq!(store.run("select * from seen"), "a|2020-01-02 03:04:05");
}

#[test]
fn postgresql_upserts_are_atomic() {
    let Some(store) = Store::postgres(false) else { return skipped() };
    assert_rows_are_updated_by_key(&store);
    assert_kills_leave_all_or_nothing(&store);
    store.run(
        "create table parts (id int generated always as identity, n int, m int, unique (id) include (n))
           partition by range (id);
         create table part partition of parts default; create unique index on parts (id, m) where m > 0;
         insert into parts (n) values (1)",
    );
    // Equal types pass in the binary format.
    let binary = |key: &[&str], query: &str| {
        let mut task = task(&store, "parts", key, query);
        task["from"]["connection"] = json!(store.url);
        attempt(&User::new(), &task)
    };
    binary(&["id"], "select n as id, 7 as n from generate_series(1, 2) n").exits(0);
    binary(&["id"], "select null::int as id, 8 as n").exits(1).prints_stderr("needs a key");
    binary(&["id", "m"], "select 1 as id, 8 as m").exits(1).prints_stderr("no primary key");
    assert_eq!(store.run("select id, n from parts order by id"), "1|7\n2|7");

    store.run("create table products (id serial, code int unique)");
    for _ in 0..2 {
        attempt(&User::new(), &task(&store, "products", &["code"], "select 5 code")).exits(0);
    }
    assert_eq!(store.run("select last_value from products_id_seq"), "1");
}

#[test]
fn mariadb_upserts_are_atomic() {
    let Some(server) = MySql::start_mariadb() else { return skipped() };
    assert_mysql_upserts(server);
}

#[test]
#[ignore = "long"]
fn mysql_upserts_are_atomic() {
    let Some(server) = MySql::start_mysql() else { return skipped() };
    assert_mysql_upserts(server);
}

#[test]
fn sqlite_upserts_are_atomic() {
    let Some(store) = Store::sqlite() else { return skipped() };
    assert_rows_are_updated_by_key(&store);
    assert_kills_leave_all_or_nothing(&store);
    store.run(
        "create table mail (id integer primary key, address text collate nocase unique, n int);
         insert into mail values (1, 'a', 1);",
    );
    let user = User::new();
    let mail = |key, query| attempt(&user, &task(&store, "mail", &[key], query));
    mail("address", "select 'A' address, 2 n").exits(0);
    mail("address", "select 'b' address, 1 n union all select 'B', 2")
        .exits(1)
        .prints_stderr("the same key");
    mail("id", "select null id, 3 n").exits(1).prints_stderr("needs a key");
    let mut within = task(&store, "mail", &["id"], "select id, n + 1 as n from mail");
    within["from"]["connection"] = json!(store.url);
    attempt(&user, &within).exits(0);
    assert_eq!(store.run("select * from mail;"), "1|a|3");

    store.run("create table readings (at datetime primary key, n int);");
    let to = json!({"connection": format!("{}?timezone=UTC", store.url), "table": "readings", "upsert": ["at"]});
    for key in [
        "2026-03-01T10:00:00",
        "2026-03-01 10:00:00.000000",
        "2026-03-01T10:00:00Z",
        "2026-03-01 10:00",
    ] {
        store.run(&format!("delete from readings; insert into readings values ('{key}', 1);"));
        user.file("a.csv", &format!("at,n\n{key},2\n"));
        attempt(&user, &json!({"from": {"csv": "a.csv"}, "to": to})).exits(0);
        assert_eq!(store.run("select n from readings;"), "2", "{key}");
    }
}

#[test]
#[ignore = "long"]
fn jdbc_upserts_where_the_server_is_known() {
    let mariadb = MySql::start_mariadb().and_then(|server| Store::mysql(server, true));
    let stores = Store::postgres(true).zip(mariadb).zip(Store::embedded("h2"));
    let Some(((postgres, mariadb), h2)) = stores else { return skipped() };
    assert_rows_are_updated_by_key(&postgres);
    assert_rows_are_updated_by_key(&mariadb);
    h2.run(STOCK);
    attempt(&User::new(), &stock(&h2, "(1, 'a', 9)")).exits(1).prints_stderr("needs PostgreSQL");
}
