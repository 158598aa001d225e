//! The state of a `copy` task is as true to the target's rows as that of a `sql` task.

use quorate_test_support::skip::skipped;
use serde_json::json;

use super::relay::Held;
use super::rig::{Database, Rig, eventually};
use crate::database::MySql;

/// Starts a run that appends its name. The source is the rig's database if the name starts with
/// `slow`, and then waits until that is unblocked.
fn submit(rig: &Rig, name: &str) -> String {
    let from = if name.starts_with("slow") {
        json!({"connection": rig.url, "query": format!("select stall('{name}') as name")})
    } else {
        json!({"connection": "sqlite::memory:", "query": format!("select '{name}' as name")})
    };
    // The condition deletes nothing, and shows the name to the relay. A slow copy has none, because
    // the others would wait for it.
    let replace =
        if name.starts_with("slow") { json!(false) } else { json!(format!("'{name}' = ''")) };
    let to = json!({"connection": rig.url, "table": "paid", "replace": replace});
    let to = if name.ends_with("file") { json!({"csv": "paid.csv"}) } else { to };
    let copy = json!({"from": from, "to": to, "once": name.ends_with("once")});
    let task = json!({"id": "pay", "disconnect_grace": "0s", "copy": copy});
    let workflow = json!({"name": name, "tasks": [task]});
    let file = rig.user.file("workflow.json", &workflow.to_string());
    rig.quorate(&format!("submit {file}")).word()
}

fn assert_true_with_a_live_worker(rig: &Rig) {
    let (_worker, database) = (rig.worker("one"), &rig.database);
    let runs = ["slow", "slow-once", "slow-file"].map(|name| submit(rig, name));
    database.await_blocked(runs.len());
    for (name, held, state, rows) in [
        ("answer", Held::Answer, database.pick("succeeded", "lost"), 1),
        ("commit", Held::Commit, database.pick("failed", "lost"), 0),
        ("answer-once", Held::Answer, "succeeded", 1),
        ("commit-once", Held::Commit, "failed", 0),
    ] {
        let trap = rig.relay.trap(name, held);
        let run = submit(rig, name);
        trap.disconnect();
        let task = rig.ends(&run, state);
        trap.release();
        assert_eq!(task["outputs"]["count"] == 1, state == "succeeded", "{task}");
        assert_eq!(database.rows(name), rows, "{name}");
    }
    eventually("the log shows progress", || {
        let log = rig.quorate(&format!("logs {} pay", runs[0]));
        (log.out + &log.err).contains("0 rows after").then_some(())
    });
    for run in &runs {
        rig.quorate(&format!("cancel {run}"));
        rig.ends(run, "cancelled");
    }
    database.await_blocked(0);
    assert_eq!(database.query("select count(*) from paid"), "2");
}

fn assert_true_with_a_lost_worker(rig: &Rig) {
    let (worker, database) = (rig.worker("one"), &rig.database);
    let trap = rig.relay.trap("done-once", Held::Answer);
    let cancelled = submit(rig, "slow-cancelled");
    let kept = ["slow", "slow-file", "done-once"].map(|name| submit(rig, name));
    trap.wait();
    database.await_blocked(3);
    worker.signal("KILL");
    rig.relay.cut();
    rig.quorate(&format!("cancel {cancelled}"));
    eventually("the lease ends", || {
        (rig.task(&cancelled)["attempts"][0]["job"]["state"] == "orphaned").then_some(())
    });
    rig.relay.mend();
    let _other = rig.worker("two");
    rig.ends(&cancelled, "cancelled");
    trap.release();
    database.unblock();
    for run in &kept {
        assert_eq!(rig.ends(run, "succeeded")["outputs"]["count"], 1);
    }
    assert_eq!(database.query("select name from paid order by 1"), "done-once\nslow");
}

#[test]
fn postgresql_copies_have_true_outcomes() {
    let Some(database) = Database::postgres(None) else { return skipped() };
    assert_true_with_a_live_worker(&Rig::start(database));
}

#[test]
#[ignore = "long"]
fn pgbouncer_copies_have_true_outcomes() {
    let Some(database) = Database::postgres(Some("transaction")) else { return skipped() };
    assert_true_with_a_live_worker(&Rig::start(database));
}

#[test]
#[ignore = "long"]
fn mariadb_copies_have_true_outcomes() {
    let Some(server) = MySql::start_mariadb() else { return skipped() };
    assert_true_with_a_live_worker(&Rig::start(Database::mysql(server)));
}

#[test]
#[ignore = "long"]
fn postgresql_copies_of_a_killed_worker_are_settled() {
    let Some(database) = Database::postgres(None) else { return skipped() };
    assert_true_with_a_lost_worker(&Rig::start(database));
}

#[test]
#[ignore = "long"]
fn mariadb_copies_of_a_killed_worker_are_settled() {
    let Some(server) = MySql::start_mariadb() else { return skipped() };
    assert_true_with_a_lost_worker(&Rig::start(Database::mysql(server)));
}

#[test]
#[ignore = "long"]
fn jdbc_copies_have_true_outcomes() {
    let Some(rig) = Database::postgres(None).and_then(Rig::start_with_jdbc) else {
        return skipped();
    };
    assert_true_with_a_live_worker(&rig);
}
