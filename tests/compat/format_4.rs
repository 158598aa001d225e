//! The stored features that format 4 added keep working after an upgrade. `generate/format_4.py`
//! stored them.

use quorate_model::{FormatVersion, UnixMs};
use serde_json::{Value, json};

use crate::harness::{Sandbox, for_each_release_since, until};

/// The logical date of the stored runs.
const DAY: &str = "2026-01-01";

/// Runs a test on the finalized cluster of each release that has format 4.
fn with_upgraded_server(test: impl Fn(Sandbox) + Sync) {
    for_each_release_since(FormatVersion::V4, |release| {
        let mut sandbox = Sandbox::with(release, &["data"]);
        sandbox.start_server();
        sandbox.finalize();
        test(sandbox);
    });
}

/// Like [`with_upgraded_server`], with a new worker.
fn with_upgraded_cluster(test: impl Fn(Sandbox) + Sync) {
    with_upgraded_server(|mut sandbox| {
        sandbox.start_worker("");
        test(sandbox);
    });
}

/// Runs a test on the cluster that has undelivered alerts, and whose log is 60 years ahead.
fn with_troubled_cluster(test: impl Fn(Sandbox, Value) + Sync) {
    for_each_release_since(FormatVersion::V4, |release| {
        let mut sandbox = Sandbox::with(release, &["troubled"]);
        let facts = release.json("troubled.json");
        std::fs::rename(sandbox.path("troubled"), sandbox.path("data")).expect("a data folder");
        sandbox.set_token(facts["token"].as_str().expect("a token"));
        sandbox.start_server();
        test(sandbox, facts);
    });
}

fn state(sandbox: &Sandbox, run: &str) -> Value {
    sandbox.get(&format!("/v1/runs/{run}"))["state"].take()
}

/// Returns null if no run counts for the date.
fn date(sandbox: &Sandbox, workflow: &str, day: &str) -> Value {
    sandbox.get(&format!("/v1/workflows/{workflow}/dates?from={day}&to={day}"))["items"][0].clone()
}

/// Runs a command that starts a run, which must succeed, and returns the run's id.
#[track_caller]
fn finish(sandbox: &Sandbox, line: &str) -> String {
    sandbox.run(&format!("{line} --wait -q")).trim().to_owned()
}

#[track_caller]
fn until_task(sandbox: &Sandbox, run: &str, id: &str, state: &str) {
    until(&format!("{id}: {state}"), || (sandbox.task(run, id)["state"] == state).then_some(()));
}

/// Approves the task `ask`, after which the run must succeed.
#[track_caller]
fn approve(sandbox: &Sandbox, run: &str) {
    until_task(sandbox, run, "ask", "asking");
    sandbox.run(&format!("approve {run} ask"));
    sandbox.succeeds(run);
}

/// Waits for the active run of a workflow's backfill.
fn backfill_run(sandbox: &Sandbox, workflow: &str) -> String {
    until("a run of the backfill", || {
        let path = format!("/v1/runs?workflow={workflow}&trigger=backfill&state=running");
        sandbox.get(&path)["items"][0]["id"].as_str().map(str::to_owned)
    })
}

#[test]
fn runs_of_one_date_keep_taking_turns() {
    with_upgraded_server(|sandbox| {
        let new = sandbox.run(&format!("submit ledger --logical-time {DAY} -q"));
        let turns = [&sandbox.run_id("writer"), &sandbox.run_id("behind"), new.trim()];
        for (turn, run) in turns.iter().enumerate() {
            for later in &turns[turn + 1..] {
                assert_eq!(state(&sandbox, later), "queued");
            }
            approve(&sandbox, run);
        }
    });
}

#[test]
fn gate_holds_a_task_until_the_upstream_date_is_complete() {
    with_upgraded_cluster(|sandbox| {
        // This run ignores the upstream date. It also proves that the worker takes tasks.
        approve(&sandbox, &sandbox.run_id("waived"));
        let gated = sandbox.run_id("gated");
        assert_eq!(sandbox.task(&gated, "read")["state"], "queued");
        approve(&sandbox, &sandbox.run_id("source"));
        sandbox.succeeds(&gated);
    });
}

#[test]
fn backfills_give_their_settings_to_later_runs() {
    with_upgraded_cluster(|sandbox| {
        let replaced = sandbox.run_id("replaced");
        for expected in ["running", "cancelled"] {
            let run = backfill_run(&sandbox, "ledger");
            assert_eq!(state(&sandbox, &replaced), expected);
            approve(&sandbox, &run);
        }
        // The workflow itself has a task that fails, and no environment.
        for _ in 0..2 {
            let run = backfill_run(&sandbox, "tuned");
            approve(&sandbox, &run);
            assert_eq!(sandbox.get(&format!("/v1/runs/{run}"))["priority"], 7);
            assert_eq!(sandbox.run(&format!("logs {run} show")), "db1\n");
        }
    });
}

#[test]
fn rerun_repeats_only_the_tasks_whose_settings_differ() {
    with_upgraded_cluster(|sandbox| {
        // Only a digest can tell that `rate` has its old value again.
        for change in ["rate 2", "rate 1", "fee 2"] {
            sandbox.run(&format!("variable set {change}"));
        }
        let run = finish(&sandbox, &format!("retry {} -y", sandbox.run_id("priced")));
        let attempts = |id| sandbox.task(&run, id)["attempts_begun"].take();
        assert_eq!(["rate", "fee"].map(attempts), [0, 1]);
        let calls = sandbox.get("/v1/runs?workflow=rated&children=true");
        assert_eq!(calls["items"].as_array().unwrap().len(), 1, "{calls}");
    });
}

#[test]
fn rerun_with_a_new_default_keeps_an_explicit_value() {
    with_upgraded_cluster(|sandbox| {
        for (name, size) in [("explicit", "1\n"), ("implicit", "2\n")] {
            let old = sandbox.run_id(name);
            let new = finish(&sandbox, &format!("retry {old} --all --version latest"));
            assert_eq!(sandbox.run(&format!("logs {new} main")), size);
        }
    });
}

#[test]
fn retry_of_a_call_does_not_repeat_its_payment() {
    with_upgraded_cluster(|sandbox| {
        let run = sandbox.run_id("checkout");
        sandbox.run("variable set fee 2");
        sandbox.run(&format!("retry {run} call"));
        sandbox.succeeds(&run);
        assert_eq!(sandbox.task(&run, "call")["outputs"], json!({"paid": "1"}));
    });
}

#[test]
fn task_in_doubt_does_not_end_as_cancelled() {
    with_upgraded_server(|sandbox| {
        for (name, task, end) in [("doubtful", "write", "lost"), ("held", "pay", "cancelled")] {
            let run = sandbox.run_id(name);
            sandbox.run(&format!("cancel {run}"));
            until("the run to end", || (state(&sandbox, &run) == "cancelled").then_some(()));
            assert_eq!(sandbox.task(&run, task)["state"], end);
        }
    });
}

#[test]
fn dates_keep_their_failures_and_follow_calls_and_links() {
    with_upgraded_cluster(|sandbox| {
        let date = |workflow| date(&sandbox, workflow, DAY);
        assert_eq!(date("lookup"), Value::Null, "another namespace made the only call");
        assert_eq!(date("outer")["stale"], true, "a user has run its sub-workflow again");
        assert_eq!(date("area")["state"], "failed", "the first of two calls has failed");
        assert_eq!(date("erased")["state"], "failed", "the failed run was deleted");
        assert_eq!(date("linked")["stale"], false);
        for workflow in ["erased", "feed"] {
            finish(&sandbox, &format!("submit {workflow} --logical-time {DAY}"));
        }
        assert_eq!(date("erased")["state"], "succeeded");
        assert_eq!(date("linked")["stale"], true);
    });
}

#[test]
fn partial_run_decides_only_the_wait_for_the_latest_run() {
    with_upgraded_cluster(|sandbox| {
        let run = sandbox.run_id("latest");
        finish(&sandbox, &format!("submit halves --logical-time {DAY} --until first"));
        until_task(&sandbox, &run, "last_run", "succeeded");
        for id in ["date", "last_task"] {
            assert_eq!(sandbox.task(&run, id)["ended_at"], Value::Null, "{id}");
        }
        finish(&sandbox, &format!("submit halves --logical-time {DAY}"));
        sandbox.succeeds(&run);
    });
}

#[test]
fn schedule_catches_up_from_the_stored_date() {
    with_upgraded_server(|sandbox| {
        sandbox.run("resume workflow/resumed");
        let first = until("a scheduled run", || {
            sandbox.get("/v1/runs?workflow=resumed")["items"].as_array()?.last().cloned()
        });
        assert_eq!(first["logical_time"], "2026-01-03T03:00:00.000Z");
    });
}

#[test]
fn confined_namespace_waits_for_its_own_worker() {
    with_upgraded_cluster(|mut sandbox| {
        let run = sandbox.run_id("sealed");
        finish(&sandbox, "submit inner");
        assert_eq!(sandbox.task(&run, "main")["state"], "queued");
        sandbox.start_worker_with("--data reserved --name reserved --credential vault.credential");
        sandbox.succeeds(&run);
        // `cluster gc` has deleted the first version, and kept the files of the second.
        assert_eq!(sandbox.run(&format!("logs {run} main")), "seal 2\n");
        let versions = sandbox.get("/v1/workflows/vault::sealed/versions");
        let numbers = versions["items"].as_array().unwrap().iter().map(|it| it["version"].as_u64());
        assert_eq!(Vec::from_iter(numbers.flatten()), [3, 2], "the conversion has added the third");
    });
}

#[test]
fn tokens_keep_their_reach_and_their_creator() {
    with_upgraded_server(|sandbox| {
        sandbox.run("namespace create later");
        sandbox.run("variable set seen yes --namespace later");
        let seen = sandbox.run("variable ls -q --namespace later --token @monitor.token");
        assert_eq!(seen, "later::seen\n");

        let exit_code = || sandbox.command("ls --token @bob.token").output().unwrap().status.code();
        assert_eq!(exit_code(), Some(0));
        sandbox.run("user offboard bob --yes");
        assert_eq!(exit_code(), Some(8));
    });
}

#[test]
fn replay_across_wrong_clocks_gives_the_released_state() {
    with_troubled_cluster(|sandbox, facts| {
        sandbox.run(&format!("snapshot save replayed.snapshot --at {}", facts["index"]));
        let released = sandbox.state_in("troubled.snapshot");
        assert_eq!(sandbox.state_in("replayed.snapshot").hash(), released.hash());

        let (now, minute) = (released.now(), 60_000);
        let uncounted = now.since(released.retention_time(now));
        assert_eq!(uncounted.0 / (365 * 24 * 60 * minute), 60, "retention leaves out the jump");
        assert!(!released.is_ahead_without_jump(UnixMs(now.0 - 2 * minute)));
    });
}

#[test]
fn cluster_recovers_from_a_wrong_clock_and_delivers_its_storage_alerts() {
    with_troubled_cluster(|sandbox, facts| {
        sandbox.finalize();
        // The run started before the stored reset, so it counts for no date.
        approve(&sandbox, facts["early"].as_str().unwrap());
        assert_eq!(date(&sandbox, "early", "2080-01-01"), Value::Null);
        // Without the stored jump, this would need `--force`.
        sandbox.run("cluster reset-clock --yes");

        sandbox.run("channel set pager log --when disk --every 1s");
        for alert in ["alert: namespace full ", "alert: the object store "] {
            until(alert, || sandbox.server_log().contains(alert).then_some(()));
        }
    });
}
