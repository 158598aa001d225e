//! `sql` tasks against SQLite, PostgreSQL and MariaDB.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use quorate_test_support::ports;
use quorate_test_support::skip::skipped;
use serde_json::{Value, json};

use crate::database::{MySql, Postgres};
use crate::user::{Running, User, until};

/// A workflow that gives the same results on every database.
const SALES: &str = r#"
name: sales
params: {day: 2026-11-23, country: "x'); drop table sales; --"}
env: {SHOP: "URL"}
defaults: {timeout: 1m}
tasks:
  - id: load
    sql:
      connection: SHOP
      query: |
        create table sales (day date, country varchar(80), amount decimal(10, 2));
        insert into sales values (:day, :country, 10.50), (:day, 'it''s; :x', 239), (:day, null, 0);
        update sales set amount = amount + 0.25 where amount > :least;
      params: {day: "${{ params.day }}", country: "${{ params.country }}", least: 200}
      expect: response.affected == 4
  - id: sum
    needs: load
    sql:
      connection: SHOP
      query: select count(*) as orders, sum(amount) as total, min(day) as day from sales where day = :day
      params: {day: "${{ params.day }}"}
  - id: list
    needs: load
    sql:
      connection: SHOP
      query: select country from sales where amount > :least order by amount desc
      params: {least: 0}
    outputs: {first: "${{ response.rows[0].country }}", count: "${{ response.count }}"}
  - id: refused
    needs: sum
    continue_on_failure: true
    sql: {connection: SHOP, query: delete from sales, expect: response.affected == 0}
  - id: rest
    needs: refused
    sql: {connection: SHOP, query: select country from sales where country = :c, params: {c: "${{ params.country }}"}}
outputs:
  sum: "${{ tasks.sum.outputs.rows[0] }}"
  list: "${{ tasks.list.outputs }}"
  rest: "${{ tasks.rest.outputs.country }}"
"#;

fn assert_runs_queries(url: &str) {
    let user = User::new();
    let path = user.file("sales.yaml", &SALES.replace("URL", url));
    let ran = user.run(&format!("quorate run {path}")).exits(0);
    let ran = ran.prints(r#"sum={"day":"2026-11-23","orders":3,"total":249.75}"#);
    ran.prints(r#"list={"count":2,"first":"it's; :x"}"#)
        .prints("rest=x'); drop table sales; --")
        .prints("does not meet the condition: response.affected == 0");
}

/// A sensor that waits for a row that is missing on its first poll.
const ARRIVAL: &str = r#"
name: arrival
env: {SHOP: "URL"}
defaults: {timeout: 1m}
tasks:
  - {id: table, sql: {connection: SHOP, query: "create table arrivals (day varchar(10), files int)"}}
  - id: there
    needs: table
    wait:
      sql: {connection: SHOP, query: "select day, files from arrivals where day = :day", params: {day: 2026-11-23}}
      poll: 1s
      timeout: 1m
  - {id: meanwhile, needs: table, wait: 2s}
  - id: arrives
    needs: meanwhile
    sql: {connection: SHOP, query: "insert into arrivals values ('2026-11-22', 1), ('2026-11-23', 7)"}
outputs: {there: "${{ tasks.there.outputs }}"}
"#;

fn assert_sensor_waits(url: &str) {
    let user = User::new();
    let path = user.file("arrival.yaml", &ARRIVAL.replace("URL", url));
    let ran = user.run(&format!("quorate run {path}")).exits(0);
    ran.prints(r#"there={"day":"2026-11-23","files":7,"rows":[{"day":"2026-11-23","files":7}]}"#);
}

fn assert_example_runs(url: &str) {
    let example = format!("quorate run examples/sql/shop.quorate.yaml -p shop={url}");
    let ran = User::new().run(&example).exits(0).prints("total=117.5");
    assert!(!ran.out.contains("warning") && !ran.err.contains("warning"), "{}", ran.out);
}

/// The command that runs one attempt of a `sql` task.
pub(crate) fn attempt(user: &User, spec: &Value, token: u32) -> Command {
    let spec = user.file(&format!("spec-{token}.json"), &spec.to_string());
    let mut command = user.command(&format!("quorate task sql {spec}"));
    command
        .env("QUORATE_IDEMPOTENCY_KEY", "run/task")
        .env("QUORATE_FENCING_TOKEN", token.to_string())
        .env("QUORATE_OUTPUT", user.home.path().join("output"))
        .stdin(Stdio::null());
    command
}

/// Runs one statement and returns its outputs.
fn query_one(user: &User, url: &str, statement: &str) -> Value {
    let spec = json!({"connection": url, "statements": [[statement]]});
    let mut command = attempt(user, &spec, 99);
    Running::of(command.env("QUORATE_IDEMPOTENCY_KEY", "ask")).ends().exits(0);
    let outputs = fs::read_to_string(user.home.path().join("output")).unwrap();
    columns(&outputs)
}

/// Parses outputs. For a single row, checks that `rows` repeats the columns, and leaves it out.
pub(crate) fn columns(outputs: &str) -> Value {
    let mut outputs: serde_json::Map<String, Value> = serde_json::from_str(outputs).unwrap();
    if outputs.keys().any(|name| name != "rows") {
        assert_eq!(outputs.remove("rows"), Some(json!([outputs])));
    }
    outputs.into()
}

/// With `once`, a later attempt does not repeat committed statements.
fn assert_commits_once(url: &str) {
    let user = User::new();
    query_one(&user, url, "create table visits (token bigint)");
    let insert = ["insert into visits values (", "quorate_fencing_token", ")"];
    let spec = json!({
        "connection": url, "once": true, "statements": [insert, ["select max(token) as token from visits"]],
    });
    for token in [7, 8] {
        let ran = Running::of(&mut attempt(&user, &spec, token)).ends().exits(0);
        assert_eq!(ran.err.contains("skipping the statements"), token == 8, "{}", ran.err);
        let outputs = fs::read_to_string(user.home.path().join("output")).unwrap();
        assert_eq!(outputs, r#"{"rows":[{"token":7}],"token":7}"#);
    }
    assert_eq!(query_one(&user, url, "select count(*) as n from visits"), json!({"n": 1}));
}

/// A running statement ends on the server when its attempt is stopped. If the attempt was killed,
/// it ends when the next attempt starts.
fn assert_cancels_statements(url: &str, sleep: &str, asleep: &str) {
    let user = User::new();
    let is_asleep = || query_one(&user, url, asleep)["n"] != 0;
    let sleeps = json!({"connection": url, "statements": [[sleep]]});
    for signal in ["TERM", "KILL"] {
        let mut first = Running::of(&mut attempt(&user, &sleeps, 1));
        until("the statement is running", || is_asleep().then_some(()));
        first.signal(signal);
        first.status();
        if signal == "KILL" {
            let next = json!({"connection": url, "statements": [["select 1 as one"]]});
            Running::of(&mut attempt(&user, &next, 2)).ends().exits(0);
        }
        until("the statement has ended", || (!is_asleep()).then_some(()));
    }
}

/// Starts an attempt with its stderr redirected to `log`.
fn spawn_logged(command: &mut Command, log: &Path) -> Running {
    let child = command.stdout(Stdio::null()).stderr(fs::File::create(log).unwrap()).spawn();
    Running { child: child.unwrap(), streams: None }
}

/// With `once`, statements keep running on the server after the worker is lost, and the next
/// attempt waits for them instead of repeating them. A row lock keeps them blocked meanwhile.
fn assert_next_attempt_waits(url: &str, sleep: &str, asleep: &str, waits: &str) {
    let user = User::new();
    let await_count = |what: &str, query: &str| {
        until(what, || (query_one(&user, url, query)["n"] != 0).then_some(()));
    };
    query_one(&user, url, "create table gate (n bigint)");
    query_one(&user, url, "insert into gate values (0)");
    query_one(&user, url, "create table guests (token bigint, name varchar(80))");
    let holds = json!({
        "connection": url, "transaction": true, "statements": [["update gate set n = 0"], [sleep]],
    });
    let mut holder = attempt(&user, &holds, 1);
    let mut holder = Running::of(holder.env("QUORATE_IDEMPOTENCY_KEY", "run/holder"));
    await_count("the row is locked", asleep);

    let insert = ["insert into guests values (", "quorate_fencing_token", ", ", "name", ")"];
    let work = json!({
        "connection": url, "once": true, "params": {"one": 1, "name": "'); drop table guests; --"},
        "statements": [["update gate set n = n + ", "one", ""], insert],
        "response": {"outputs": {"changed": "${{ response.affected }}"}},
    });
    let log = |token: u32| user.home.path().join(format!("{token}.log"));
    let await_log = |token: u32, text: &str| {
        until(text, || fs::read_to_string(log(token)).ok()?.contains(text).then_some(()));
    };
    let guests = |token: u32| {
        let mut command = attempt(&user, &work, token);
        spawn_logged(command.env("QUORATE_IDEMPOTENCY_KEY", "run/guests"), &log(token))
    };
    let mut first = guests(7);
    await_count("the statements wait for the lock", waits);
    // The same signals as at lease expiry.
    first.signal("TERM");
    await_log(7, "asked to stop");
    first.signal("KILL");
    first.status();
    let mut second = guests(8);
    await_log(8, "waiting for it to finish");
    holder.signal("TERM");
    holder.status();
    assert!(second.status().success(), "{}", fs::read_to_string(log(8)).unwrap());
    let outputs = fs::read_to_string(user.home.path().join("output")).unwrap();
    assert_eq!(outputs, r#"{"changed":2}"#);
    let guests = query_one(&user, url, "select token, name from guests");
    assert_eq!(guests, json!({"token": 7, "name": "'); drop table guests; --"}));
    assert_eq!(query_one(&user, url, "select n from gate"), json!({"n": 1}));
}

/// A statement's rows are held in memory and limited to 4 MiB.
#[test]
fn oversized_result_is_rejected() {
    let folder = tempfile::tempdir().unwrap();
    let (user, url) = (User::new(), format!("sqlite:{}", folder.path().join("rows.db").display()));
    let select_bytes = |name_and_text: usize, token: u32| {
        let statement = format!("select hex(zeroblob({})) as x", (name_and_text - 1) / 2);
        let spec = json!({
            "connection": url, "statements": [[statement]], "response": {"outputs": {}},
        });
        Running::of(&mut attempt(&user, &spec, token)).ends()
    };
    select_bytes(4 * 1024 * 1024, 1).exits(0);
    select_bytes(4 * 1024 * 1024 + 2, 2)
        .exits(1)
        .prints_stderr("the query result is larger than 4 MiB");
}

#[test]
fn sqlite_tasks_work() {
    let folder = tempfile::tempdir().unwrap();
    let url = |name| format!("sqlite:{}", folder.path().join(name).display());
    assert_runs_queries(&url("sales.db"));
    assert_sensor_waits(&url("arrivals.db"));
    assert_commits_once(&url("visits.db"));
    assert_example_runs(&url("shop.db"));
}

#[test]
fn postgresql_tasks_work() {
    let Some(postgres) = Postgres::start() else { return skipped() };
    let url = postgres.url();
    assert_runs_queries(&url);
    assert_sensor_waits(&url);
    assert_commits_once(&url);
    assert_example_runs(&url);
    let sleep = "select pg_sleep(600)";
    let asleep = "select count(*) as n from pg_stat_activity where wait_event = 'PgSleep'";
    let waits = "select count(*) as n from pg_stat_activity where wait_event_type = 'Lock'";
    assert_cancels_statements(&url, sleep, asleep);
    assert_next_attempt_waits(&url, sleep, asleep, waits);
    let user = User::new();
    let types = "select 1.50 as n, 1e30::numeric as long, true as yes, null as nothing, \
         date '2026-11-23' as d, timestamptz '2026-11-23 10:00+02' as at, '{\"a\": 1}'::jsonb as \
         j, \
         array[[1, 2], [3, null]] as list, time '10:30' as t, 'infinity'::date as ever, \
         0.1::real as r, '\\x0aff'::bytea as b";
    let expected = json!({
        "n": 1.5, "long": format!("1{}", "0".repeat(30)), "yes": true, "nothing": null,
        "d": "2026-11-23", "at": "2026-11-23T08:00:00Z", "j": {"a": 1}, "list": [[1, 2], [3, null]],
        "t": "10:30:00", "ever": "infinity", "r": 0.1, "b": "\\x0aff",
    });
    assert_eq!(query_one(&user, &url, types), expected);
    // Parameters are converted to the types that the statement expects.
    let call = [
        "select (",
        "d",
        "::date + 1)::text as d where 2 = any(",
        "list",
        ") and now() > ",
        "t",
        "",
    ];
    let params = json!({"d": "2026-11-23", "list": "[1, 2]", "t": "2020-01-01"});
    let spec = json!({"connection": url, "statements": [call], "params": params});
    Running::of(&mut attempt(&user, &spec, 3)).ends().exits(0).prints_stderr("1 rows");
    // Statements that return no rows run entirely on the server, however they are called.
    let procedure = "create procedure note(at date) language sql as 'create table noted (at date)'";
    query_one(&user, &url, procedure);
    let calls = [vec!["call note(", "d", ")"], vec!["select pg_notify('noted', ", "d", ")"]];
    let spec = json!({"connection": url, "once": true, "statements": calls, "params": params});
    let mut calls = attempt(&user, &spec, 5);
    let calls = Running::of(calls.env("QUORATE_IDEMPOTENCY_KEY", "run/calls")).ends();
    calls.exits(0).prints_stderr("committed by the database server");
    assert_eq!(query_one(&user, &url, "select count(*) as n from noted"), json!({"n": 0}));
    let range = json!({"connection": url, "statements": [["select int4range(1, 2) as span"]]});
    Running::of(&mut attempt(&user, &range, 4))
        .ends()
        .exits(1)
        .prints_stderr("cast it with span::text");
}

#[test]
fn server_certificate_is_verified() {
    let Some(postgres) = Postgres::start_with_tls() else { return skipped() };
    let user = User::new();
    let encrypted = "select ssl from pg_stat_ssl where pid = pg_backend_pid()";
    assert_eq!(
        query_one(&user, &postgres.url_with_tls("localhost"), encrypted),
        json!({"ssl": true})
    );
    // With its own CA, a task runs in a second process, which must be stopped too.
    let asleep = "select count(*) as n from pg_stat_activity where wait_event = 'PgSleep'";
    assert_cancels_statements(&postgres.url_with_tls("localhost"), "select pg_sleep(600)", asleep);
    assert_runs_queries(&postgres.url_with_tls("localhost"));
    let spec =
        json!({"connection": postgres.url_with_tls("127.0.0.1"), "statements": [[encrypted]]});
    Running::of(&mut attempt(&user, &spec, 1)).ends().exits(75).prints_stderr("not valid for name");
}

#[test]
fn guards_are_refused_for_a_table_without_transactions() {
    let Some(mariadb) = MySql::start_mariadb() else { return skipped() };
    let (user, url) = (User::new(), mariadb.url("shop"));
    mariadb.client(
        "mysql",
        "create database shop; create database old; create table shop.safe (n int);
         create table shop.plain (n int) engine = MyISAM; insert into shop.plain values (1);
         create table old.`Odd Name` (n int) engine = MEMORY;",
    );
    let run = |query: &str, key: &str| {
        let mut sql = json!({"connection": "DB", "query": query});
        sql[key] = if key == "once" { json!(true) } else { json!("true") };
        let file = json!({"env": {"DB": url}, "tasks": [{"id": "a", "sql": sql}]});
        user.run(&format!("quorate run {}", user.file("guarded.yaml", &file.to_string())))
    };
    for (query, key) in [
        ("insert into safe values (9); /* a */ INSERT IGNORE INTO plain(n) values (2)", "once"),
        ("update plain set n = 5", "expect"),
        ("delete from `old`.`Odd Name`", "once"),
        ("use old; replace `Odd Name` values (1)", "once"),
    ] {
        run(query, key).exits(3).prints_stderr("has no transactions");
    }
    run("insert into safe select n from plain", "once").exits(0);
    assert_eq!(query_one(&user, &url, "select group_concat(n) as n from safe"), json!({"n": "1"}));
}

#[test]
fn write_that_a_rollback_cannot_undo_gets_a_warning() {
    let Some(mariadb) = MySql::start_mariadb() else { return skipped() };
    let (user, url) = (User::new(), mariadb.url("shop"));
    mariadb.client("mysql", "create database shop");
    for engine in ["InnoDB", "MyISAM", "Aria"] {
        mariadb.client("shop", &format!("create or replace table t (n int) engine = {engine}"));
        let sql = json!({"connection": url, "query": "insert into t values (1); select missing"});
        let file =
            user.file("fails.json", &json!({"tasks": [{"id": "a", "sql": sql}]}).to_string());
        let ran = user.run(&format!("quorate run {file}")).exits(3);
        let is_warned = (ran.out + &ran.err).contains("warning: the table t has no transactions");
        assert_eq!(is_warned, mariadb.client("shop", "select count(*) from t") == "1", "{engine}");
    }
}

#[test]
fn write_through_a_view_or_a_join_is_not_taken_for_rolled_back() {
    let Some(mariadb) = MySql::start_mariadb() else { return skipped() };
    let (user, url) = (User::new(), mariadb.url("shop"));
    mariadb.client(
        "mysql",
        "create database shop; use shop; create table safe (n int); insert into safe values (1);
         create table plain (n int) engine = MyISAM; create view seen as select * from plain",
    );
    for (write, sum) in [
        ("insert into safe values (5)", "0"),
        ("insert into seen values (1)", "1"),
        ("update safe join plain on true set plain.n = 2", "2"),
    ] {
        let sql = json!({"connection": url, "query": format!("{write}; select missing")});
        let file = user.file("w.json", &json!({"tasks": [{"id": "a", "sql": sql}]}).to_string());
        let ran = user.run(&format!("quorate run {file}")).exits(3);
        assert_eq!(mariadb.client("shop", "select coalesce(sum(n), 0) from plain"), sum);
        assert_eq!((ran.out + &ran.err).contains("are not rolled back"), sum != "0", "{write}");
    }
}

#[test]
fn mariadb_tasks_work() {
    let Some(mariadb) = MySql::start_mariadb() else { return skipped() };
    let url = mariadb.url("mysql");
    assert_runs_queries(&url);
    assert_sensor_waits(&url);
    assert_commits_once(&url);
    assert_example_runs(&url);
    let sleep = "select sleep(600)";
    let asleep =
        "select count(*) as n from information_schema.processlist where state = 'User sleep'";
    // InnoDB's own lock tables are not refreshed if they are polled too often.
    let waits = "select count(*) as n from information_schema.processlist where state = 'Updating'";
    assert_cancels_statements(&url, sleep, asleep);
    assert_next_attempt_waits(&url, sleep, asleep, waits);
    let user = User::new();
    let types = "select cast('2026-11-23 10:00:00' as datetime) as at, cast(1.50 as decimal(9, \
        2)) as n, \
         cast('10:30' as time) as t, cast(7 as unsigned) as u, null as nothing, x'0aff' as b";
    let expected = json!({"at": "2026-11-23T10:00:00", "n": 1.5, "t": "10:30:00", "u": 7,
        "nothing": null, "b": "\\x0aff"});
    assert_eq!(query_one(&user, &url, types), expected);
}

#[test]
fn transient_and_permanent_errors_have_different_exit_codes() {
    let user = User::new();
    let code = |url: &str, statement: &str| {
        let spec = json!({"connection": url, "statements": [[statement]]});
        Running::of(&mut attempt(&user, &spec, 1)).ends()
    };
    code("sqlite::memory:", "select from").exits(1).prints_stderr("syntax error");
    code(&format!("postgres://nobody@{}/x", ports::closed()), "select 1").exits(75);
    code("oracle://x", "select 1").exits(1).prints_stderr("postgres:, mysql: or sqlite:");
    code("SHOP", "select 1").exits(1).prints_stderr("environment variable SHOP is not set");
}
