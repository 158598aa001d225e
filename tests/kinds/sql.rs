//! Tasks of kind `sql`, against SQLite and the servers that Debian has: PostgreSQL and MariaDB.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::database::{MariaDb, Postgres};
use crate::user::{Running, User, until};

/// A workflow that a database does the same for, whichever it is.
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
  sum: "${{ tasks.sum.outputs }}"
  list: "${{ tasks.list.outputs }}"
  rest: "${{ tasks.rest.outputs.country }}"
"#;

fn works(url: &str) {
    let user = User::new();
    let path = user.file("sales.yaml", &SALES.replace("URL", url));
    let ran = user.types(&format!("quorate run {path}")).exits(0);
    let ran = ran.prints(r#"sum={"day":"2026-11-23","orders":3,"total":249.75}"#);
    ran.prints(r#"list={"count":2,"first":"it's; :x"}"#)
        .prints("rest=x'); drop table sales; --")
        .prints("does not meet the condition: response.affected == 0");
}

/// A task that waits for a row, which is not there at its first look.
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

fn is_waited_for(url: &str) {
    let user = User::new();
    let path = user.file("arrival.yaml", &ARRIVAL.replace("URL", url));
    let ran = user.types(&format!("quorate run {path}")).exits(0);
    ran.prints(r#"there={"day":"2026-11-23","files":7}"#);
}

/// The process of an attempt at a task.
fn attempt(user: &User, spec: &Value, token: u32) -> Command {
    let spec = user.file(&format!("spec-{token}.json"), &spec.to_string());
    let mut command = user.command(&format!("quorate task sql {spec}"));
    command
        .env("QUORATE_IDEMPOTENCY_KEY", "run/task")
        .env("QUORATE_FENCING_TOKEN", token.to_string())
        .env("QUORATE_OUTPUT", user.home.path().join("output"))
        .stdin(Stdio::null());
    command
}

/// What a single statement puts out.
fn ask(user: &User, url: &str, statement: &str) -> Value {
    let spec = json!({"connection": url, "statements": [[statement]]});
    let mut asked = attempt(user, &spec, 99);
    Running::of(asked.env("QUORATE_IDEMPOTENCY_KEY", "ask")).ends().exits(0);
    let outputs = fs::read_to_string(user.home.path().join("output")).unwrap();
    serde_json::from_str(&outputs).unwrap()
}

/// What was committed is not done again by the attempt that comes after the one that did it.
fn is_done_once(url: &str) {
    let user = User::new();
    ask(&user, url, "create table visits (token bigint)");
    let insert = ["insert into visits values (", "quorate_fencing_token", ")"];
    let spec = json!({
        "connection": url, "once": true, "statements": [insert, ["select max(token) as token from visits"]],
    });
    for token in [7, 8] {
        let ran = Running::of(&mut attempt(&user, &spec, token)).ends().exits(0);
        assert_eq!(ran.err.contains("skipping the statements"), token == 8, "{}", ran.err);
        let outputs = fs::read_to_string(user.home.path().join("output")).unwrap();
        assert_eq!(outputs, r#"{"token":7}"#);
    }
    assert_eq!(ask(&user, url, "select count(*) as n from visits"), json!({"n": 1}));
}

/// What a statement that sleeps leaves in a server: nothing once it is stopped, and nothing once
/// the next attempt begins, should its process have been killed.
fn leaves_nothing_behind(url: &str, sleep: &str, asleep: &str) {
    let user = User::new();
    let is_asleep = || ask(&user, url, asleep)["n"] != 0;
    let sleeps = json!({"connection": url, "statements": [[sleep]]});
    for signal in ["TERM", "KILL"] {
        let mut first = Running::of(&mut attempt(&user, &sleeps, 1));
        until("the server sleeps", || is_asleep().then_some(()));
        first.signal(signal);
        first.status();
        if signal == "KILL" {
            let next = json!({"connection": url, "statements": [["select 1 as one"]]});
            Running::of(&mut attempt(&user, &next, 2)).ends().exits(0);
        }
        until("the server is awake", || (!is_asleep()).then_some(()));
    }
}

/// An attempt that writes to a file what it says.
fn begins(command: &mut Command, log: &Path) -> Running {
    let child = command.stdout(Stdio::null()).stderr(fs::File::create(log).unwrap()).spawn();
    Running { child: child.unwrap(), streams: None }
}

/// What a server was given with `once` goes on when the worker is lost, and the next attempt waits
/// for it instead of doing it again. It takes as long as somebody else has a row to themselves.
fn is_taken_up_again(url: &str, sleep: &str, asleep: &str, waits: &str) {
    let user = User::new();
    let is_seen = |what: &str, query: &str| {
        until(what, || (ask(&user, url, query)["n"] != 0).then_some(()));
    };
    ask(&user, url, "create table gate (n bigint)");
    ask(&user, url, "insert into gate values (0)");
    ask(&user, url, "create table guests (token bigint, name varchar(80))");
    let holds = json!({
        "connection": url, "transaction": true, "statements": [["update gate set n = 0"], [sleep]],
    });
    let mut holder = attempt(&user, &holds, 1);
    let mut holder = Running::of(holder.env("QUORATE_IDEMPOTENCY_KEY", "run/holder"));
    is_seen("somebody has the row", asleep);

    let insert = ["insert into guests values (", "quorate_fencing_token", ", ", "name", ")"];
    let work = json!({
        "connection": url, "once": true, "params": {"one": 1, "name": "'); drop table guests; --"},
        "statements": [["update gate set n = n + ", "one", ""], insert],
        "response": {"outputs": {"changed": "${{ response.affected }}"}},
    });
    let log = |token: u32| user.home.path().join(format!("{token}.log"));
    let says = |token: u32, text: &str| {
        until(text, || fs::read_to_string(log(token)).ok()?.contains(text).then_some(()));
    };
    let guests = |token: u32| {
        let mut command = attempt(&user, &work, token);
        begins(command.env("QUORATE_IDEMPOTENCY_KEY", "run/guests"), &log(token))
    };
    let mut first = guests(7);
    is_seen("the server is at it", waits);
    // As a lease ends.
    first.signal("TERM");
    says(7, "asked to stop");
    first.signal("KILL");
    first.status();
    let mut second = guests(8);
    says(8, "waiting for it to finish");
    holder.signal("TERM");
    holder.status();
    assert!(second.status().success(), "{}", fs::read_to_string(log(8)).unwrap());
    let outputs = fs::read_to_string(user.home.path().join("output")).unwrap();
    assert_eq!(outputs, r#"{"changed":2}"#);
    let guests = ask(&user, url, "select token, name from guests");
    assert_eq!(guests, json!({"token": 7, "name": "'); drop table guests; --"}));
    assert_eq!(ask(&user, url, "select n from gate"), json!({"n": 1}));
}

/// The rows of one statement are held in memory, and may take 4 MiB.
#[test]
fn rows_that_are_too_many_are_refused() {
    let folder = tempfile::tempdir().unwrap();
    let (user, url) = (User::new(), format!("sqlite:{}", folder.path().join("rows.db").display()));
    let taken = |name_and_text: usize, token: u32| {
        let statement = format!("select hex(zeroblob({})) as x", (name_and_text - 1) / 2);
        let spec = json!({
            "connection": url, "statements": [[statement]], "response": {"outputs": {}},
        });
        Running::of(&mut attempt(&user, &spec, token)).ends()
    };
    taken(4 * 1024 * 1024, 1).exits(0);
    taken(4 * 1024 * 1024 + 2, 2).exits(1).says("the query result is larger than 4 MiB");
}

#[test]
fn sqlite_does_what_it_is_told() {
    let folder = tempfile::tempdir().unwrap();
    let url = |name| format!("sqlite:{}", folder.path().join(name).display());
    works(&url("sales.db"));
    is_waited_for(&url("arrivals.db"));
    is_done_once(&url("visits.db"));
    let example = format!("quorate run examples/sql/shop.quorate.yaml -p shop={}", url("shop.db"));
    User::new().types(&example).exits(0).prints("total=117.5");
}

#[test]
fn postgresql_does_what_it_is_told() {
    let Some(postgres) = Postgres::start() else { return };
    let url = postgres.url();
    works(&url);
    is_waited_for(&url);
    is_done_once(&url);
    let sleep = "select pg_sleep(600)";
    let asleep = "select count(*) as n from pg_stat_activity where wait_event = 'PgSleep'";
    let waits = "select count(*) as n from pg_stat_activity where wait_event_type = 'Lock'";
    leaves_nothing_behind(&url, sleep, asleep);
    is_taken_up_again(&url, sleep, asleep, waits);
    let user = User::new();
    let types = "select 1.50 as n, 1e30::numeric as long, true as yes, null as nothing, \
         date '2026-11-23' as d, timestamptz '2026-11-23 10:00+02' as at, '{\"a\": 1}'::jsonb as j, \
         array[[1, 2], [3, null]] as list, time '10:30' as t, 'infinity'::date as ever, \
         0.1::real as r, '\\x0aff'::bytea as b";
    let expected = json!({
        "n": 1.5, "long": format!("1{}", "0".repeat(30)), "yes": true, "nothing": null,
        "d": "2026-11-23", "at": "2026-11-23T08:00:00Z", "j": {"a": 1}, "list": [[1, 2], [3, null]],
        "t": "10:30:00", "ever": "infinity", "r": 0.1, "b": "\\x0aff",
    });
    assert_eq!(ask(&user, &url, types), expected);
    // Values are taken for what the statement wants.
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
    Running::of(&mut attempt(&user, &spec, 3)).ends().exits(0).says("1 rows");
    // What returns nothing is done by the server alone, whatever way it is called.
    let procedure = "create procedure note(at date) language sql as 'create table noted (at date)'";
    ask(&user, &url, procedure);
    let calls = [vec!["call note(", "d", ")"], vec!["select pg_notify('noted', ", "d", ")"]];
    let spec = json!({"connection": url, "once": true, "statements": calls, "params": params});
    let mut calls = attempt(&user, &spec, 5);
    let calls = Running::of(calls.env("QUORATE_IDEMPOTENCY_KEY", "run/calls")).ends();
    calls.exits(0).says("committed by the database server");
    assert_eq!(ask(&user, &url, "select count(*) as n from noted"), json!({"n": 0}));
    let range = json!({"connection": url, "statements": [["select int4range(1, 2) as span"]]});
    Running::of(&mut attempt(&user, &range, 4)).ends().exits(1).says("cast it with span::text");
}

#[test]
fn a_server_is_believed_by_its_certificate() {
    let Some(postgres) = Postgres::start_with_tls() else { return };
    let user = User::new();
    let encrypted = "select ssl from pg_stat_ssl where pid = pg_backend_pid()";
    assert_eq!(ask(&user, &postgres.url_with_tls("localhost"), encrypted), json!({"ssl": true}));
    let spec =
        json!({"connection": postgres.url_with_tls("127.0.0.1"), "statements": [[encrypted]]});
    Running::of(&mut attempt(&user, &spec, 1)).ends().exits(75).says("not valid for name");
}

#[test]
fn mariadb_does_what_it_is_told() {
    let Some(mariadb) = MariaDb::start() else { return };
    let url = mariadb.url();
    works(&url);
    is_waited_for(&url);
    is_done_once(&url);
    let sleep = "select sleep(600)";
    let asleep =
        "select count(*) as n from information_schema.processlist where state = 'User sleep'";
    // What InnoDB itself tells of locks stays as it was for whoever asks too often.
    let waits = "select count(*) as n from information_schema.processlist where state = 'Updating'";
    leaves_nothing_behind(&url, sleep, asleep);
    is_taken_up_again(&url, sleep, asleep, waits);
    let user = User::new();
    let types = "select cast('2026-11-23 10:00:00' as datetime) as at, cast(1.50 as decimal(9, 2)) as n, \
         cast('10:30' as time) as t, cast(7 as unsigned) as u, null as nothing, x'0aff' as b";
    let expected = json!({"at": "2026-11-23T10:00:00", "n": 1.5, "t": "10:30:00", "u": 7,
        "nothing": null, "b": "\\x0aff"});
    assert_eq!(ask(&user, &url, types), expected);
}

#[test]
fn what_may_pass_exits_so_that_it_can_be_told_from_what_does_not() {
    let user = User::new();
    let code = |url: &str, statement: &str| {
        let spec = json!({"connection": url, "statements": [[statement]]});
        Running::of(&mut attempt(&user, &spec, 1)).ends()
    };
    code("sqlite::memory:", "select from").exits(1).says("syntax error");
    code("postgres://nobody@127.0.0.1:1/x", "select 1").exits(75);
    code("oracle://x", "select 1").exits(1).says("postgres:, mysql: or sqlite:");
    code("SHOP", "select 1").exits(1).says("environment variable SHOP is not set");
}
