//! Lists as parameters, the shapes of results, sensors, and the server's messages.

use quorate_test_support::skip::skipped;
use serde_json::{Value, json};

use crate::database::{MySql, Postgres};
use crate::sql_client::{Tasks, assert_guards_hold, assert_postgresql_values_are_exact};
use crate::sql_outcome::Pooler;
use crate::user::{Ran, User};

/// The ids are powers of two, so their sum identifies a set of rows.
const FILL: &str = "delete from s; insert into s values (1, 'eu', '2026-01-01'), \
     (2, 'us', '2026-01-02'), (4, 'a,b', '2026-01-03'), (8, null, null)";

fn run(tasks: &Value) -> Ran {
    let file = json!({"name": "w", "tasks": tasks});
    User::new().run_with_stdin("quorate run -", &file.to_string())
}

fn remaining(tasks: &Tasks) -> Value {
    tasks.query("select sum(id) as n from s")["n"].clone()
}

fn assert_lists_expand(tasks: &Tasks) {
    let params = json!({
        "keep": ["eu", "a,b"], "none": [], "ids": [2, 8], "days": ["2026-01-02"], "one": "us",
        "pairs": [[1, "eu"], [2, "eu"]], "text": " [\"us\"]\n", "holes": ["eu", null],
    });
    let cases = [
        ("region in (:keep)", 5),
        ("region NOT IN/* ( */(\n:keep -- )\n)", 2),
        ("region in :keep or region in :one", 7),
        ("id in (:ids) and day in (:days)", 2),
        ("region in (:text)", 2),
        ("region in (:holes)", 1),
        (":keep is null or region in (:one, :keep)", 7),
        ("id in (select id from s where region in (:keep))", 5),
        ("region in (:none) or id in :none or day in (:none, :none)", 0),
        ("region not in (:none) and id + 1 not in :none and not day in (:none)", 15),
        ("region in (:none, 'us', :none, :none)", 2),
        ("coalesce(region, 'x') not in (:none)", 15),
        ("(id, region) in (:pairs)", 1),
        ("(id, coalesce(region, 'x')) not in (:none)", 15),
    ];
    for (condition, sum) in cases {
        let query = format!("select coalesce(sum(id), 0) as n from s where {condition}");
        assert_eq!(tasks.outputs(&json!({"query": query, "params": params}))["n"], sum, "{query}");
    }
    // The first list is handed over to the server, and the second is at the limit.
    for end in [5, 30_002] {
        let params = json!({"ids": (2..end).collect::<Vec<_>>(), "none": []});
        let query = "delete from s where id in (:ids) or region in (:none)";
        tasks.run(&json!({"query": query, "params": params, "once": true})).exits(0);
        assert_eq!(remaining(tasks), if end == 5 { 9 } else { 1 });
    }
    tasks.query(FILL);
}

fn assert_sensors_judge_the_value(url: &str) {
    let sensor = |id: &str, query: &str, timeout: &str| {
        let sql = json!({"connection": url, "query": query});
        json!({"id": id, "wait": {"sql": sql, "poll": "1s", "timeout": timeout}})
    };
    // About 6 MB of rows.
    let many = format!("select '{}' as t from s a, s b, s c, s d, s e", "x".repeat(6_000));
    let tasks = json!([
        sensor("zero", "select count(*) from s where id = 3", "1s"),
        sensor("untrue", "select 1 = 2", "1s"),
        sensor("nothing", "select max(id) from s where id = 3", "1s"),
        sensor("ratio", "select avg(id - id) from s", "1s"),
        sensor("no_table", "select 1 from later", "1s"),
        sensor("count", "select count(*) from s", "1h"),
        sensor("zeros", "select 0 from s", "1h"),
        sensor("many", &many, "1h"),
        sensor("typo", "selct 1\nfrom s", "1h"),
        {"id": "nested", "wait": {"all": [
            {"file": "/missing/file"}, {"sql": {"connection": url, "query": "selct 1"}},
        ], "poll": "1s"}},
    ]);
    let ids: Vec<_> =
        tasks.as_array().unwrap().iter().map(|it| it["id"].as_str().unwrap()).collect();
    let states: Vec<_> = ids.iter().map(|id| format!("${{{{ tasks.{id}.state }}}}")).collect();
    let mut all = tasks.as_array().unwrap().clone();
    all.iter_mut().for_each(|task| task["continue_on_failure"] = json!(true));
    all.push(json!({"id": "tell", "needs": ids, "env": {"S": states.join(" ")}, "run": "echo $S"}));
    let expected = "timed_out ".repeat(5) + &"succeeded ".repeat(3) + "failed failed";
    run(&all.into()).prints(&expected).prints("syntax").prints("`rows` is left out");
}

pub(crate) fn assert_strings_stay_text(tasks: &Tasks) {
    let params = json!({
        "a": "'); drop table s; --", "b": "\\' or 1 = 1 -- \\", "c": "é😀\n\t\"?\" :a %_\\N",
        "d": "${system:user.name}", "e": "", "f": "007",
    });
    let query = "select :a as a, :b as b, :c as c, :d as d, :e as e, :f as f";
    assert_eq!(tasks.outputs(&json!({"query": query, "params": params})), params);
}

/// On a server without transactions, only a task that needs a rollback is refused.
pub(crate) fn assert_rollback_is_not_promised(tasks: &Tasks) {
    let query = "insert into plain values (1)";
    let script = json!({"query": format!("create table plain (n int); {query}")});
    tasks.run(&script).exits(0).prints_stderr("the server has no transactions");
    let expect = json!("response.count == 0");
    for (key, value) in [("once", &json!(true)), ("transaction", &json!(true)), ("expect", &expect)]
    {
        let ran = tasks.run(&json!({"query": query, key: value})).exits(1);
        ran.prints_stderr(&format!("no transactions, so `{key}"));
    }
    tasks.run(&json!({"query": query, "expect": expect, "transaction": false})).exits(0);
    tasks.run(&json!({"query": "select n from plain", "expect": "response.count == 2"})).exits(0);
}

pub(crate) fn assert_values_work(url: &str) -> Tasks {
    let tasks = Tasks::on(url);
    tasks.query(&format!(
        "create table s (id int primary key, region varchar(9), day date); {FILL}"
    ));
    assert_lists_expand(&tasks);
    assert_strings_stay_text(&tasks);
    assert_sensors_judge_the_value(url);
    let twice = tasks.query("select 111 as n, 222 as n, 333 as n_1");
    assert_eq!(twice, json!({"n_2": 111, "n": 222, "n_1": 333}));
    let repeated = tasks.run(&json!({"query": "insert into s (id) values (1)"})).exits(1);
    repeated.prints_stderr("values (1): failed").prints_stderr("error code: ");
    tasks
}

fn sqlite() -> (tempfile::TempDir, String) {
    let folder = tempfile::tempdir().unwrap();
    let url = format!("sqlite:{}/a.db", folder.path().display());
    (folder, url)
}

#[test]
fn sqlite_expands_lists_and_refuses_unclear_ones_before_any_change() {
    let (_folder, url) = sqlite();
    let tasks = assert_values_work(&url);
    for (items, value, message) in [
        ("(:a)", json!([{"region": "eu"}]), "map(attribute="),
        ("(:a)", json!({"region": "eu"}), "is a mapping"),
        ("(:a)", json!("['eu']"), "Python's notation"),
        ("(:a)", json!(["eu", ["us"]]), "item 1 of `:a`"),
        ("(:a, 'us')", json!("[\"eu\"]"), "from_json"),
        ("((:a))", json!(["eu"]), "nothing around"),
        ("(select :a)", json!(["eu"]), "nothing around"),
        ("(cast(:a as text))", json!(["eu"]), "nothing around"),
        ("(:a)", json!(vec![1; 30_001]), "the limit is 30000"),
    ] {
        let query =
            format!("delete from s where id = 8; delete from s where region not in {items}");
        let task = json!({"query": query, "params": {"a": value}, "transaction": false});
        tasks.run(&task).exits(1).prints_stderr(message);
    }
    assert_eq!(remaining(&tasks), 15);
    let whole = "select sum(id) n from s where id in (select value from json_each(:a))";
    assert_eq!(tasks.outputs(&json!({"query": whole, "params": {"a": [1, 4]}}))["n"], 5);
}

#[test]
fn inequality_with_a_list_is_refused() {
    let (_folder, url) = sqlite();
    let tasks = Tasks::on(&url);
    tasks.query(&format!("create table s (id int, region text, day date); {FILL}"));
    let delete = |condition: &str, keep: Value| {
        let query = format!("delete from s where {condition}");
        let sql = json!({"connection": url, "query": query, "params": {"keep": keep}});
        run(&json!([{"id": "prune", "sql": sql}]))
    };
    for condition in ["region <> :keep", "region != ( :keep )", ":keep<>region"] {
        for keep in [json!(["eu"]), json!("${{ ['eu'] }}"), json!("${{ ['eu'] | list }}")] {
            delete(condition, keep).exits(3).prints_stderr("not in (:keep)");
        }
    }
    assert_eq!(remaining(&tasks), 15);
    delete("id = 1 and region <> cast(:keep as text)", json!(["eu"])).exits(0);
    assert_eq!(remaining(&tasks), 14);
}

#[test]
fn computed_list_expands_in_a_loop_over_a_single_row() {
    let (_folder, url) = sqlite();
    let tasks = Tasks::on(&url);
    tasks.query(&format!("create table s (id int, region text, day date); {FILL}"));
    let sql =
        |query: &str, params: Value| json!({"connection": url, "query": query, "params": params});
    let keep = json!({"keep": "${{ [item.region, 'us'] }}"});
    let file = json!([
        {"id": "one", "sql": sql("select region from s where id = 1", json!({}))},
        {
            "id": "prune", "needs": "one", "for_each": "${{ tasks.one.outputs.rows }}",
            "sql": sql("delete from s where region not in (:keep)", keep),
        },
        // With `rows`, these outputs would exceed the limit of a loop.
        {
            "id": "wide", "for_each": (0..20).collect::<Vec<_>>(),
            "sql": sql("select hex(zeroblob(15000)) as t", json!({})),
        },
    ]);
    run(&file).exits(0);
    assert_eq!(remaining(&tasks), 11);
}

#[test]
fn only_a_sensor_that_can_return_a_lone_zero_needs_a_value() {
    for (query, differs) in [
        ("select count(*) from a, b", true),
        ("select coalesce(a, 0) from t", true),
        ("select 1 from t", false),
        ("select a, b from t", false),
    ] {
        let task = json!({"id": "a", "wait": {"sql": {"connection": "DB", "query": query}}});
        let parsed = quorate_api::spec::parse(&json!({"tasks": [task]}).to_string(), Some("w"));
        let action = &parsed.unwrap().definition.tasks[0].action;
        assert_eq!(format!("{action:?}").contains("needs_value"), differs, "{query}");
    }
}

#[test]
fn postgresql_expands_lists_keeps_types_and_logs_notices() {
    let Some(server) = Postgres::start_with_tls() else { return skipped() };
    // With its own CA, a task runs in a second process.
    let tasks = assert_values_work(&server.url_with_tls("localhost"));
    let talks = "do $$ begin raise notice E'a\\nb'; raise warning 'c'; raise info 'd'; \
         raise 'e' using detail = 'f', hint = 'g'; end $$";
    for once in [false, true] {
        let ran = tasks.run(&json!({"query": talks, "once": once})).exits(1);
        ran.prints_stderr("notice: a\nserver notice: b\nserver warning: c\nserver notice: d\n")
            .prints_stderr("error code: P0001\ndetail: f\nhint: g\ncontext: PL/pgSQL");
    }
    let search = json!({"query": "select position('1' in (:a)) n", "params": {"a": "[1]"}});
    assert_eq!(tasks.outputs(&search)["n"], 2);
    let query = r#"update s set region = concat((:a > :b)::text, '|', '["x", "y"]'::jsonb ->> :i)
             where id = :i and region <> :a"#;
    let params = json!({"a": 10, "b": 9, "i": 1});
    let sql = json!({"connection": server.tcp_url("localhost"), "query": query, "params": params, "once": true});
    run(&json!([{"id": "a", "sql": sql}])).exits(0);
    assert_eq!(server.query("select region from s where id = 1"), "true|y");
}

fn assert_postgresql_values_work(url: &str) {
    let tasks = assert_values_work(url);
    assert_guards_hold(&tasks);
    assert_postgresql_values_are_exact(&tasks);
}

#[test]
fn postgresql_10_keeps_values() {
    let Some(server) = Postgres::start_version_10() else { return skipped() };
    assert_postgresql_values_work(&server.tcp_url("localhost"));
}

#[test]
#[ignore = "long"]
fn pgbouncer_keeps_values_in_both_modes() {
    for mode in ["transaction", "session"] {
        let Some(server) = Postgres::start_with_tls() else { return skipped() };
        let Some(pooler) = Pooler::start(&server, mode) else { return skipped() };
        assert_postgresql_values_work(&format!(
            "postgres://quorate@127.0.0.1:{}/postgres",
            pooler.port
        ));
    }
}

#[test]
fn mariadb_keeps_values_without_prepared_statements() {
    let Some(server) = MySql::start_mariadb() else { return skipped() };
    server.client("mysql", "set global max_prepared_stmt_count = 0");
    assert_mysql_values_work(&server);
    let (tasks, params) = (Tasks::on(&server.url("shop")), json!({"a": "€\\' or 1 -- "}));
    assert_guards_hold(&tasks);
    let after = |set: &str| json!({"query": format!("set {set}; select :a a"), "params": params});
    assert_eq!(tasks.outputs(&after("sql_mode = 'NO_BACKSLASH_ESCAPES'")), params);
    tasks.run(&after("names gbk")).exits(1).prints_stderr("cannot quote");
}

fn assert_mysql_values_work(server: &MySql) {
    Tasks::on(&server.url("mysql")).query("create database shop");
    let tasks = assert_values_work(&server.url("shop"));
    for (id, once) in [(16, false), (32, true)] {
        let query =
            format!("insert ignore into s (id, region) values ({id}, 'far too long'); do 1");
        let ran = tasks.run(&json!({"query": query, "once": once})).exits(0);
        assert_eq!(ran.err.matches("server warning: Data truncated").count(), 1, "{}", ran.err);
    }
}

#[test]
fn mariadb_expands_lists_and_logs_warnings() {
    let Some(server) = MySql::start_mariadb() else { return skipped() };
    assert_mysql_values_work(&server);
}

#[test]
fn mysql_expands_lists_and_logs_warnings() {
    let Some(server) = MySql::start_mysql() else { return skipped() };
    assert_mysql_values_work(&server);
}
