//! `timezone`, `result_from` and `max_rows` in workflows that were not imported.

use quorate_test_support::skip::skipped;
use serde_json::json;

use crate::database::{MySql, Postgres};
use crate::sql_client::Tasks;
use crate::sql_jdbc::jar;

fn assert_selects_the_result(tasks: &Tasks) {
    let query = "create table t (n int); insert into t values (1), (2); \
         select n from t order by n desc; drop table t";
    let task = json!({"query": query, "result_from": 3, "max_rows": 1});
    assert_eq!(tasks.outputs(&task), json!({"n": 2}));
}

#[test]
fn sqlite_selects_a_result_and_takes_a_zone() {
    let tasks = Tasks::on("sqlite::memory:");
    assert_selects_the_result(&tasks);
    let (query, params) =
        ("select '2026-01-01 08:00' = :at as same", json!({"at": "2026-01-01T00:00:00Z"}));
    let task = json!({"query": query, "params": params, "timezone": "Asia/Shanghai"});
    assert_eq!(tasks.outputs(&task), json!({"same": 1}));
}

#[test]
fn postgresql_applies_the_keys_with_once_and_expect() {
    let Some(server) = Postgres::start() else { return skipped() };
    let tasks = Tasks::on(&format!("{}&timezone=CET", server.url()));
    server.query("create table seen (zone text)");
    let query = "insert into seen values (current_setting('timezone'))";
    let task = json!({"query": query, "timezone": "Asia/Tokyo", "once": true, "max_rows": 0});
    tasks.run(&task).exits(0);
    tasks.retry(&task).exits(0).prints_stderr("already committed");
    let both = ["delete from seen where false", query];
    let task = json!({"query": both, "result_from": 1, "expect": "response.affected > 0"});
    tasks.run(&task).exits(1).prints_stderr("does not meet");
    tasks.run(&json!({"query": query, "timezone": "server"})).exits(1).prints_stderr("name a zone");
    assert_eq!(server.query("select zone from seen"), "Asia/Tokyo");
}

#[test]
fn mariadb_keeps_the_zone_of_the_url_unless_the_task_names_one() {
    let Some(server) = MySql::start_mariadb() else { return skipped() };
    let tasks = Tasks::on(&format!("{}&timezone=-02:00", server.url("mysql")));
    let task = |zone| json!({"query": "select @@time_zone z", "timezone": zone});
    assert_eq!(tasks.outputs(&task("server"))["z"], "-02:00");
    assert_eq!(tasks.outputs(&task("UTC"))["z"], "+00:00");
    tasks.run(&task("Asia/Tokyo")).exits(1).prints_stderr("load the server's time zone tables");
}

#[test]
fn jdbc_driver_gets_the_zone_and_the_row_limit() {
    let Some(jar) = jar("h2") else { return skipped() };
    let query = "select extract(timezone_hour from current_timestamp) h from system_range(1, 3)";
    let task = json!({"query": query, "timezone": "Asia/Tokyo", "max_rows": 1});
    assert_eq!(Tasks::on(&format!("jdbc:h2:mem:a jars={jar}")).outputs(&task), json!({"h": 9}));
}
