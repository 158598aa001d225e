//! The state of a `sql` task is true to the rows in its database, whatever fails.

mod abilities;
mod connection;
mod copy;
mod relay;
mod rig;

use std::process::{Command, Stdio};

use quorate_test_support::skip::skipped;
use serde_json::{Value, json};

use crate::database::MySql;
use crate::sql::attempt;
use crate::user::{Ran, Running, User};
use relay::Held;
pub(crate) use rig::Pooler;
use rig::{Database, Rig, eventually};

fn plain() -> Value {
    json!({"outputs": {"n": "${{ response.affected }}"}})
}

fn once() -> Value {
    json!({"sql": {"once": true}})
}

/// Runs tasks that insert rows into `paid` and fail afterwards. No row may stay.
fn assert_failures_commit_nothing(url: &str, has_returning: bool) {
    let (user, insert) = (User::new(), "insert into paid values ('failed')");
    let large = "${{ 'x' * (response.affected * 40000) }}";
    let mut cases = vec![
        (json!({"outputs": {"a": large, "b": large}}), "over the limit"),
        (
            json!({"outputs": {"a": large, "b": large}, "sql": {"transaction": false}}),
            "over the limit",
        ),
        (json!({"outputs": {"a": "${{ response.rows[3].name }}"}}), "outputs.a"),
        (json!({"artifacts": ["report.csv"]}), "report.csv"),
        (json!({"artifacts": ["other.csv"], "sql": {"once": true}}), "other.csv"),
        (json!({"secrets": ["KEY"], "outputs": {"a": "${{ 'open ' ~ 'sesame' }}"}}), "secret"),
    ];
    if has_returning {
        let query = format!("{insert}{} returning name", ", ('failed')".repeat(8_000));
        cases.push((json!({"sql": {"query": query}}), "over the limit"));
    }
    let run = |mut task: Value| -> Ran {
        task["id"] = json!("pay");
        task["sql"]["connection"] = json!(url);
        task["sql"].as_object_mut().unwrap().entry("query").or_insert_with(|| json!(insert));
        let file = user.file("fails.json", &json!({"tasks": [task]}).to_string());
        Running::of(user.command(&format!("quorate run {file}")).env("KEY", "open sesame")).ends()
    };
    for (task, problem) in cases {
        run(task).exits(3).prints(problem);
    }
    let query = "select 1 as n from paid where name = 'failed' limit 1";
    run(json!({"sql": {"query": query, "expect": "response.count == 0"}})).exits(0);
}

fn assert_cancel_ends_the_statement(rig: &Rig) {
    let runs = [
        rig.insert_slowly("a", &plain()),
        rig.insert_slowly("b", &once()),
        rig.submit(
            "c",
            "create table made as select stall('c') as c",
            &json!({"sql": {"transaction": false}}),
        ),
    ];
    rig.database.await_blocked(runs.len());
    for run in &runs {
        rig.quorate(&format!("cancel {run}"));
        rig.ends(run, "cancelled");
    }
    rig.ends(&rig.insert_slowly("d", &json!({"timeout": "1s"})), "timed_out");
    assert_eq!(rig.database.blocked(), 0);
    assert_eq!(rig.database.query("create table made (n int); select count(*) from paid"), "0");
}

fn assert_broken_commits_are_resolved(rig: &Rig) {
    let database = &rig.database;
    for (name, held, keys, state, rows) in [
        ("answer", Held::Answer, json!({"retry": 2}), database.pick("succeeded", "lost"), 1),
        ("hold", Held::Answer, json!({"on_lost": "hold"}), database.pick("succeeded", "lost"), 1),
        ("commit", Held::Commit, plain(), database.pick("failed", "lost"), 0),
        ("once-answer", Held::Answer, once(), "succeeded", 1),
        ("once-commit", Held::Commit, once(), "failed", 0),
    ] {
        let trap = rig.relay.trap(name, held);
        let run = rig.insert(name, &keys);
        trap.disconnect();
        let is_held = rig.ends(&run, state)["held"] == true;
        assert_eq!(is_held, state == "lost" && keys["retry"].is_null());
        // The commit arrives late.
        trap.release();
        let described = rig.quorate(&format!("describe {run}")).out;
        assert_eq!(described.contains("outcome is unknown"), state == "lost");
        assert_eq!(database.rows(name), rows, "{name}");
    }
    let trap = rig.relay.trap("race", Held::Answer);
    let run = rig.insert("race", &plain());
    trap.wait();
    rig.quorate(&format!("cancel {run}"));
    trap.release();
    assert_eq!(rig.ends(&run, "succeeded")["outputs"], json!({"n": 1}));
    assert_eq!(database.rows("race"), 1);
}

/// Single statements that work only outside of a transaction need no `transaction: false`.
fn assert_standalone_statements_work(rig: &Rig) {
    let postgres = [
        "vacuum paid",
        "create database other",
        "create index concurrently on paid (name)",
        "create procedure p() as $$ begin insert into paid values ('p'); commit; end $$ \
         language plpgsql",
        "call p()",
        "do $$ begin call p(); end $$",
        "set transaction isolation level serializable; lock paid; select 1",
    ];
    let mysql = [
        "optimize table paid",
        "create procedure p() begin insert into paid values ('p'); rollback; end",
        "call p()",
        "call p()",
    ];
    let has_procedures = !rig.database.query("select version()").starts_with("PostgreSQL 10");
    let queries = rig.database.pick(&postgres[..], &mysql).iter();
    for query in queries.filter(|query| has_procedures || !query.contains("p()")) {
        rig.ends(&rig.submit("alone", query, &json!({})), "succeeded");
    }
    assert_eq!(rig.database.rows("p"), if has_procedures { 2 } else { 0 });
}

fn assert_true_with_a_live_worker(rig: &Rig, has_returning: bool) {
    let worker = rig.worker("one");
    assert_failures_commit_nothing(&rig.url, has_returning);
    assert_cancel_ends_the_statement(rig);
    assert_broken_commits_are_resolved(rig);
    assert_standalone_statements_work(rig);

    // The statement ends while no agent runs, and the next agent permits its commit.
    let run = rig.insert_slowly("restart", &plain());
    rig.database.await_blocked(1);
    drop(worker);
    rig.database.unblock();
    rig.database.await_blocked(0);
    assert_eq!(rig.database.rows("restart"), 0);
    let _worker = rig.worker("one");
    assert_eq!(rig.ends(&run, "succeeded")["attempts"].as_array().unwrap().len(), 1);
    assert_eq!(rig.database.rows("restart"), 1);
}

/// The worker gets `signal` and is cut off from the database, which keeps its sessions.
fn assert_true_with_a_lost_worker(rig: &Rig, signal: &str) {
    let (worker, database) = (rig.worker("one"), &rig.database);
    let cancelled = [rig.insert_slowly("no-1", &plain()), rig.insert_slowly("no-2", &once())];
    let replaced = rig.insert_slowly("replace", &once());
    let kept = [rig.insert_slowly("yes-1", &plain()), rig.insert_slowly("yes-2", &once())];
    let keys = json!({"sql": {"transaction": false}});
    let unsure = rig.submit("unsure", "create table made as select stall('c') as c", &keys);
    let traps = [rig.relay.trap("late", Held::Commit), rig.relay.trap("yes-3", Held::Answer)];
    let (late, done) = (rig.insert("late", &plain()), rig.insert("yes-3", &plain()));
    traps.iter().for_each(|trap| trap.wait());
    // The statement must start before its timeout, and Java starts slowly.
    let timeout = if rig.url.starts_with("jdbc:") { "25s" } else { "10s" };
    let timed = rig.insert_slowly("no-3", &json!({"timeout": timeout, "sql": {"once": true}}));
    database.await_blocked(7);

    worker.signal(signal);
    rig.relay.cut();
    for run in cancelled.iter().chain([&unsure, &late]) {
        rig.quorate(&format!("cancel {run}"));
    }
    let replacement = rig.insert("replace", &once());
    let task = eventually("the lease ends", || {
        let task = rig.task(&replaced);
        (task["state"] != "running" || task["attempts"][0]["job"]["state"] == "orphaned")
            .then_some(task)
    });
    assert_eq!(task["state"], "running", "the statement has not ended");

    rig.relay.mend();
    let _other = rig.worker("two");
    for run in cancelled.iter().chain([&replaced]) {
        rig.ends(run, "cancelled");
    }
    rig.ends(&timed, "timed_out");
    rig.ends(&unsure, "lost");
    rig.ends(&late, database.pick("cancelled", "lost"));
    let task = rig.ends(&done, database.pick("succeeded", "lost"));
    assert_eq!(task["outputs"]["n"], database.pick(json!(1), Value::Null));
    assert!(database.blocked() <= kept.len());
    traps.iter().for_each(|trap| trap.release());
    database.unblock();
    for run in kept.iter().chain([&replacement]) {
        rig.ends(run, "succeeded");
    }
    assert_eq!(database.query("select name from paid order by 1"), "replace\nyes-1\nyes-2\nyes-3");
}

#[test]
fn postgresql_outcomes_are_true() {
    let Some(database) = Database::postgres(None) else { return skipped() };
    assert_true_with_a_live_worker(&Rig::start(database), true);
}

#[test]
fn pgbouncer_outcomes_are_true() {
    let Some(database) = Database::postgres(Some("transaction")) else { return skipped() };
    assert_true_with_a_live_worker(&Rig::start(database), true);
}

#[test]
#[ignore = "long"]
fn pgbouncer_session_outcomes_are_true() {
    let Some(database) = Database::postgres(Some("session")) else { return skipped() };
    assert_true_with_a_live_worker(&Rig::start(database), true);
}

#[test]
fn mariadb_outcomes_are_true() {
    let Some(server) = MySql::start_mariadb() else { return skipped() };
    assert_true_with_a_live_worker(&Rig::start(Database::mysql(server)), true);
}

#[test]
fn mysql_outcomes_are_true() {
    let Some(server) = MySql::start_mysql() else { return skipped() };
    assert_true_with_a_live_worker(&Rig::start(Database::mysql(server)), false);
}

#[test]
fn procedure_that_catches_its_cancellation_does_not_succeed() {
    let Some(server) = MySql::start_mariadb() else { return skipped() };
    let rig = Rig::start(Database::mysql(server));
    let _worker = rig.worker("one");
    rig.database.query(
        "delimiter //
         create procedure careful() begin declare exit handler for sqlexception rollback;
           start transaction; insert into paid values ('careful');
           do sleep(600); rollback; end//",
    );
    let run = rig.submit("careful", "call careful()", &json!({"retry": 1}));
    rig.database.await_blocked(1);
    rig.quorate(&format!("kill {run} pay"));
    assert_eq!(rig.ends(&run, "lost")["attempts"].as_array().unwrap().len(), 1);
    assert_eq!(rig.database.rows("careful"), 0);
    rig.quorate(&format!("describe {run}")).prints("while it was being cancelled");
    rig.quorate(&format!("retry {run} --dry-run")).prints_stderr("outcome of task pay is unknown");
}

#[test]
fn postgresql_code_that_catches_its_cancellation_does_not_succeed() {
    let Some(database) = Database::postgres(None) else { return skipped() };
    let rig = Rig::start(database);
    let _worker = rig.worker("one");
    rig.database.query(
        "create function careful() returns void language plpgsql as $$ begin
           insert into paid values (stall('careful'));
           exception when query_canceled then null; end $$",
    );
    for (query, keys, state) in [
        ("do $$ begin perform careful(); commit; end $$", json!({}), "lost"),
        ("select careful()", json!({"sql": {"transaction": false}}), "lost"),
        ("select careful()", json!({}), "cancelled"),
    ] {
        let run = rig.submit("careful", query, &keys);
        rig.database.await_blocked(1);
        rig.quorate(&format!("kill {run} pay"));
        rig.ends(&run, state);
    }
    assert_eq!(rig.database.rows("careful"), 0);
}

#[test]
fn postgresql_sessions_of_a_killed_worker_are_settled() {
    let Some(database) = Database::postgres(None) else { return skipped() };
    assert_true_with_a_lost_worker(&Rig::start(database), "KILL");
}

#[test]
#[ignore = "long"]
fn pgbouncer_sessions_of_a_frozen_worker_are_settled() {
    let Some(database) = Database::postgres(Some("transaction")) else { return skipped() };
    assert_true_with_a_lost_worker(&Rig::start(database), "STOP");
}

#[test]
#[ignore = "long"]
fn mariadb_sessions_of_a_frozen_worker_are_settled() {
    let Some(server) = MySql::start_mariadb() else { return skipped() };
    assert_true_with_a_lost_worker(&Rig::start(Database::mysql(server)), "STOP");
}

#[test]
#[ignore = "long"]
fn mysql_sessions_of_a_killed_worker_are_settled() {
    let Some(server) = MySql::start_mysql() else { return skipped() };
    assert_true_with_a_lost_worker(&Rig::start(Database::mysql(server)), "KILL");
}

#[test]
#[ignore = "long"]
fn postgresql_10_outcomes_are_true() {
    let Some(rig) = Database::postgres_10().map(Rig::start) else { return skipped() };
    assert_true_with_a_live_worker(&rig, true);
}

#[test]
#[ignore = "long"]
fn postgresql_10_sessions_of_a_killed_worker_are_settled() {
    let Some(rig) = Database::postgres_10().map(Rig::start) else { return skipped() };
    assert_true_with_a_lost_worker(&rig, "KILL");
}

#[test]
fn jdbc_postgresql_outcomes_are_true() {
    let Some(rig) = Database::postgres(None).and_then(Rig::start_with_jdbc) else {
        return skipped();
    };
    assert_true_with_a_live_worker(&rig, true);
}

#[test]
#[ignore = "long"]
fn jdbc_postgresql_sessions_of_a_killed_worker_are_settled() {
    let Some(rig) = Database::postgres(None).and_then(Rig::start_with_jdbc) else {
        return skipped();
    };
    assert_true_with_a_lost_worker(&rig, "KILL");
}

#[test]
#[ignore = "long"]
fn jdbc_mariadb_outcomes_are_true() {
    let Some(rig) = MySql::start_mariadb().map(Database::mysql).and_then(Rig::start_with_jdbc)
    else {
        return skipped();
    };
    assert_true_with_a_live_worker(&rig, true);
}

#[test]
#[ignore = "long"]
fn jdbc_mariadb_sessions_of_a_killed_worker_are_settled() {
    let Some(rig) = MySql::start_mariadb().map(Database::mysql).and_then(Rig::start_with_jdbc)
    else {
        return skipped();
    };
    assert_true_with_a_lost_worker(&rig, "KILL");
}

#[test]
#[ignore = "long"]
fn pgbouncer_session_mode_sessions_of_a_killed_worker_are_settled() {
    let Some(rig) = Database::postgres(Some("session")).map(Rig::start) else { return skipped() };
    assert_true_with_a_lost_worker(&rig, "KILL");
}

#[test]
fn failed_sqlite_task_commits_nothing() {
    let user = User::new();
    let url = format!("sqlite:{}/shop.db", user.home.path().display());
    let run = |query: &str, expect: Option<&str>| {
        let spec = json!({"connection": url, "query": query, "response": {"condition": expect}});
        Running::of(&mut attempt(&user, &spec, 1)).ends().exits(0);
    };
    for query in ["create table paid (name text)", "vacuum", "pragma journal_mode = wal"] {
        run(query, None);
    }
    assert_failures_commit_nothing(&url, true);
    let endless = "with recursive n(i) as (select 1 union all select i + 1 from n) \
         insert into paid select i from n where i = 1";
    let sql = json!({"connection": url, "query": endless});
    let bare = json!({"connection": url, "query": [endless, "select 1"], "transaction": false});
    let large = json!({"a": "${{ 'x' * (response.affected * 60000) }}"});
    let items = json!({"items": Vec::from_iter(0..1_000), "max_parallel": 1, "fail_fast": true});
    let item = json!({"connection": url, "query": "insert into paid values ('item')"});
    for (task, problem) in [
        (json!({"id": "a", "timeout": "1s", "sql": sql}), "timed out"),
        (json!({"id": "a", "timeout": "1s", "sql": bare}), "timed out"),
        (json!({"id": "a", "for_each": items, "sql": item, "outputs": large}), "for each item"),
    ] {
        let ran = crate::http::run(&user, &json!([task]), &json!({})).exits(3);
        assert!(ran.out.contains(problem) || ran.err.contains(problem), "{ran:?}");
    }
    run("select * from paid", Some("response.count == 0"));
}

#[test]
fn database_restart_never_fakes_a_result() {
    let Some(database) = Database::postgres(None) else { return skipped() };
    let rig = Rig::start(database);
    let (_worker, Database::Postgres(server, _)) = (rig.worker("one"), &rig.database) else {
        unreachable!("the database is PostgreSQL")
    };
    // After a crash, another transaction may have committed under the same id.
    for (mode, state) in [("fast", "succeeded"), ("immediate", "lost")] {
        let running = [rig.insert_slowly("no-1", &plain()), rig.insert_slowly("no-2", &once())];
        rig.database.await_blocked(2);
        let cases = [
            (mode, Held::Answer, plain()),
            ("once", Held::Answer, once()),
            ("no-3", Held::Commit, plain()),
        ];
        let [done, recorded, undone] = cases.map(|(name, held, keys)| {
            let (trap, run) = (rig.relay.trap(name, held), rig.insert(name, &keys));
            trap.wait();
            (trap, run)
        });
        server.restart(mode);
        for ((trap, run), state) in [(done, state), (recorded, "succeeded"), (undone, "failed")] {
            trap.disconnect();
            rig.ends(&run, state);
            trap.release();
        }
        for run in &running {
            rig.ends(run, "failed");
        }
    }
    assert_eq!(
        rig.database.query("select name from paid order by 1"),
        "fast\nimmediate\nonce\nonce"
    );
}

#[test]
fn next_attempt_spares_the_client_that_inherited_a_pooled_connection() {
    let Some(database) = Database::postgres(Some("transaction")) else { return skipped() };
    let Database::Postgres(_, Some(pooler)) = &database else { unreachable!("it has a pooler") };
    let (user, url) =
        (User::new(), format!("postgres://quorate@127.0.0.1:{}/postgres", pooler.port));
    let query = "insert into paid values (current_setting('quorate.fencing_token'))";
    let spec = json!({"connection": url, "query": query});
    Running::of(&mut attempt(&user, &spec, 1)).ends().exits(0);
    // The pool has one server process so far.
    let inherited =
        "select stall(concat('[', current_setting('quorate.fencing_token', true), ']'))";
    let other = Running::of(
        Command::new("psql").args(["-XAt", "-c", inherited, &url]).stdin(Stdio::null()),
    );
    database.await_blocked(1);
    Running::of(&mut attempt(&user, &spec, 2)).ends().exits(0);
    database.unblock();
    other.ends().exits(0).prints("[]");
    assert_eq!(database.query("select name from paid order by 1"), "1\n2");
}

#[test]
#[ignore = "long"]
fn cancel_waits_for_a_database_that_may_still_commit() {
    let Some(database) = Database::postgres(None) else { return skipped() };
    let rig = Rig::start(database);
    let _worker = rig.worker("one");
    let (open, run) = (rig.insert_slowly("a", &plain()), rig.insert_slowly("b", &once()));
    rig.database.await_blocked(2);
    rig.relay.cut();
    rig.quorate(&format!("cancel {open}"));
    rig.quorate(&format!("cancel {run}"));
    rig.ends(&open, "cancelled");
    eventually("the task says why it waits", || {
        rig.user.run(&format!("quorate why {run}")).out.contains("cannot tell yet").then_some(())
    });
    rig.database.unblock();
    eventually("the server commits", || (rig.database.rows("b") == 1).then_some(()));
    rig.relay.mend();
    rig.ends(&run, "succeeded");
    assert_eq!(rig.database.query("select name from paid"), "b");
}

#[test]
#[ignore = "long"]
fn continuing_task_commits_without_its_agent() {
    let Some(database) = Database::postgres(None) else { return skipped() };
    let rig = Rig::start(database);
    let worker = rig.worker("one");
    let run = rig.insert_slowly("a", &json!({"on_master_loss": "continue"}));
    rig.database.await_blocked(1);
    drop(worker);
    rig.database.unblock();
    eventually("the task commits", || (rig.database.rows("a") == 1).then_some(()));
    let _worker = rig.worker("one");
    assert_eq!(rig.ends(&run, "succeeded")["attempts"].as_array().unwrap().len(), 1);
    assert_eq!(rig.database.rows("a"), 1);
}

#[test]
#[ignore = "long"]
fn task_in_its_grace_commits_only_if_it_is_still_wanted() {
    let Some(database) = Database::postgres(None) else { return skipped() };
    let rig = Rig::start(database);
    let (worker, keys) = (rig.worker("one"), json!({"disconnect_grace": "5m"}));
    let (kept, cancelled) = (rig.insert_slowly("yes", &keys), rig.insert_slowly("no", &keys));
    let leased = rig.insert_slowly("leased", &json!({"on_lost": "fail"}));
    rig.database.await_blocked(3);
    worker.signal("STOP");
    rig.quorate(&format!("cancel {cancelled}"));
    rig.database.unblock();
    let _other = rig.worker("two");
    rig.ends(&leased, "lost");
    rig.quorate(&format!("describe {leased}")).prints("the transaction was not committed");
    worker.signal("CONT");
    rig.ends(&cancelled, "cancelled");
    assert_eq!(rig.ends(&kept, "succeeded")["attempts"].as_array().unwrap().len(), 1);
    assert_eq!(rig.database.query("select name from paid"), "yes");
}
