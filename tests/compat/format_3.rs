//! The stored features that format 3 added keep working after an upgrade. `generate/format_3.py`
//! stored them.

use std::path::PathBuf;

use quorate_model::FormatVersion;
use quorate_pinned::Release;
use quorate_test_support::machine::Need;
use quorate_test_support::skip::{lacks, missing, skipped};
use serde_json::{Value, json};

use crate::harness::{Sandbox, for_each_release_since, until};
use crate::stored::keep_registration;

/// Runs a test on the finalized cluster and the worker of each release that has format 3.
fn with_upgraded_cluster(test: impl Fn(Sandbox) + Sync) {
    for_each_release_since(FormatVersion::V3, |release| {
        let mut sandbox = Sandbox::with(release, &["data", "worker", "engine"]);
        keep_registration(&sandbox);
        sandbox.start_server();
        sandbox.finalize();
        sandbox.start_worker("");
        test(sandbox);
    });
}

/// Runs a stored workflow, which must succeed, and returns the log of one task.
#[track_caller]
fn log_of(sandbox: &Sandbox, submit: &str, task: &str) -> String {
    let run = sandbox.run(&format!("submit {submit} -q"));
    sandbox.succeeds(run.trim());
    sandbox.run(&format!("logs {} {task}", run.trim()))
}

/// Lists the states of the scheduled dates, oldest first.
fn dates(sandbox: &Sandbox, workflow: &str) -> Vec<String> {
    let page = sandbox.json(&format!("dates {workflow} --from 2026-01-01 --to 2026-01-03 -o json"));
    let state = |date: &Value| match date["state"].as_str().expect("a state") {
        _ if date["stale"] == true => "stale".to_owned(),
        state => state.to_owned(),
    };
    page["items"].as_array().expect("a list").iter().rev().map(state).collect()
}

#[test]
fn repair_continues_the_stored_dates_across_namespaces() {
    with_upgraded_cluster(|sandbox| {
        assert_eq!(dates(&sandbox, "sales::orders"), ["succeeded", "failed", "missing"]);
        assert_eq!(dates(&sandbox, "finance::revenue"), ["stale", "missing", "missing"]);
        let team = "--namespace sales --token @sales.token";
        assert_eq!(sandbox.run(&format!("ls workflows -q {team}")), "sales::orders\n");
        sandbox.run(&format!("variable set broken never {team}"));
        let range = "--from 2026-01-01 --to 2026-01-03 --wait --yes";
        sandbox.run(&format!("repair orders {range} {team}"));
        sandbox.run(&format!("repair finance::revenue {range}"));
        for workflow in ["sales::orders", "finance::revenue"] {
            assert_eq!(dates(&sandbox, workflow), ["succeeded"; 3], "{workflow}");
        }
        // `region` is shared by `default`.
        let log = log_of(&sandbox, "sales::orders --logical-time 2026-02-01", "load");
        assert_eq!(log, "load 2026-02-01 in eu\n");
    });
}

#[cfg(feature = "sql")]
#[test]
fn copy_uses_the_stored_connections() {
    with_upgraded_cluster(|sandbox| {
        // The stored URL names a folder of the machine that made the fixtures.
        sandbox.run(&format!("connection set shop sqlite:{}", sandbox.path("shop.db").display()));
        let expected = "id,price\n2,4.25\netl@db.invalid 18\n";
        assert_eq!(sandbox.run(&format!("logs {} show", sandbox.run_id("copy"))), expected);
        assert_eq!(log_of(&sandbox, "copy", "show"), expected);
    });
}

#[test]
fn scheduling_rules_give_the_released_results() {
    with_upgraded_cluster(|sandbox| {
        let (old, new) = (sandbox.run_id("rules"), sandbox.run("submit rules -q"));
        sandbox.succeeds(new.trim());
        for run in [&old, new.trim()] {
            let ids = ["unused", "empty", "fetch", "report", "db.drop"];
            let states = ids.map(|id| sandbox.task(run, id)["state"].clone());
            assert_eq!(states, ["skipped", "skipped", "failed", "succeeded", "succeeded"]);
            assert_eq!(sandbox.run(&format!("logs {run} report")), "loaded 1\n");
        }
        let [old, new] = [&old, new.trim()].map(|run| sandbox.task(run, "unused"));
        assert_eq!(old["note_code"]["code"], "skipped_by_task");
        assert_eq!(old["note_code"], new["note_code"]);
    });
}

#[test]
fn rescheduled_script_gets_its_saved_state() {
    with_upgraded_cluster(|sandbox| {
        let run = sandbox.run_id("rescheduled");
        sandbox.run(&format!("resume {run}"));
        sandbox.succeeds(&run);
        assert_eq!(sandbox.run(&format!("logs {run} poll")), "resumed job-7\n");
    });
}

#[test]
fn rerun_reuses_a_late_result() {
    with_upgraded_cluster(|sandbox| {
        let old = sandbox.run_id("late");
        assert_eq!(sandbox.get(&format!("/v1/runs/{old}"))["state"], "failed");
        let new = sandbox.run(&format!("retry {old} -q"));
        sandbox.succeeds(new.trim());
        let paid = sandbox.task(new.trim(), "pay");
        assert_eq!(
            (&paid["outputs"], &paid["attempts_begun"]),
            (&json!({"receipt": "7"}), &json!(0))
        );
    });
}

#[test]
fn packed_versions_still_run() {
    with_upgraded_cluster(|sandbox| {
        for version in 1..=3 {
            let log = log_of(&sandbox, &format!("edited --version {version}"), "main");
            assert_eq!(log, format!("version {version}\n"));
        }
    });
}

#[test]
fn python_workflow_finishes_its_live_run_and_runs_again() {
    if lacks(Need::Program("python3")) {
        return skipped();
    }
    with_upgraded_cluster(|sandbox| {
        let new = sandbox.run("submit sums -p count=3 --logical-time 2026-01-06 -q");
        let is_asking = || sandbox.task(new.trim(), "ask")["state"] == "asking";
        until("the approval", || is_asking().then_some(()));
        for (run, expected) in [
            (sandbox.run_id("sums").as_str(), "2026-01-05 11.25 shop 2 15\n"),
            (new.trim(), "2026-01-06 22.50 shop 3 15\n"),
        ] {
            sandbox.run(&format!("approve {run} ask"));
            sandbox.succeeds(run);
            assert_eq!(sandbox.run(&format!("logs {run} report")), expected);
        }
        assert!(log_of(&sandbox, "shared", "show").ends_with("hello from above\n"));
    });
}

/// Release 0.3.0 imported the shipped module in all three workflows, so a change must be visible.
#[test]
fn stored_scripts_get_the_import_order_of_their_edition_and_a_change_is_logged() {
    if lacks(Need::Program("python3")) {
        return skipped();
    }
    let release = quorate_pinned::releases().find(|it| it.format == FormatVersion::V3).unwrap();
    let mut sandbox = Sandbox::with(release, &["data"]);
    sandbox.start_server();
    sandbox.run("cluster upgrade hold");
    sandbox.start_worker_with("--data empty --cluster-key data/cluster.key");
    let check = || {
        for workflow in ["imports-plain", "imports-format-3"] {
            let log = log_of(&sandbox, workflow, "show");
            assert!(log.lines().any(|line| line == "installed shipped"), "{log}");
            assert!(log.contains("warning: `import clash` finds "), "{log}");
        }
        assert_eq!(log_of(&sandbox, "imports-edition-2", "show"), "shipped shipped\n");
    };
    check();
    sandbox.finalize();
    check();
}

/// Restores the cluster whose backup is in the object store, and starts it with that store.
fn restore_from_store(release: Release) -> Sandbox {
    let mut sandbox = Sandbox::with(release, &["store"]);
    let token = release.json("store.json")["token"].take();
    sandbox.set_token(token.as_str().expect("a token"));
    let store = format!("file://{}", sandbox.path("store").display());
    sandbox.run(&format!("snapshot restore {store} --data data --no-pause"));
    sandbox.start_server_with(&format!("--object-store {store}"));
    sandbox
}

#[test]
fn object_store_restores_a_cluster_and_serves_its_files() {
    for_each_release_since(FormatVersion::V3, |release| {
        let (sandbox, stored) = (restore_from_store(release), release.json("store.json"));
        let run = stored["run"].as_str().unwrap();
        assert_eq!(sandbox.run(&format!("logs {run} write")), "kept\n");
        assert_eq!(sandbox.run(&format!("api /v1/runs/{run}/artifacts/a.txt")), "a\n");
    });
}

#[test]
fn airflow_workflow_still_runs() {
    // A stored workflow has the Airflow host of its release, which knows no later Airflow.
    let python = std::env::var_os("QUORATE_TEST_AIRFLOW_OLDEST").map(PathBuf::from);
    let python = python.filter(|python| python.is_file());
    let Some(python) = python.or_else(|| missing("Airflow in QUORATE_TEST_AIRFLOW_OLDEST")) else {
        return skipped();
    };
    for_each_release_since(FormatVersion::V3, |release| {
        let mut sandbox = restore_from_store(release);
        sandbox.finalize();
        sandbox.start_worker("");
        let folder = python.parent().unwrap().display();
        sandbox.run(&format!("environment set airflow --setup PATH={folder}:$PATH"));
        let log = log_of(&sandbox, "cities --logical-time 2026-01-05 -p factor=3", "show");
        assert!(log.lines().any(|line| line.ends_with(" total 30 in eu on 2026-01-05")), "{log}");
    });
}
