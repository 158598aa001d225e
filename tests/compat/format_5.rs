//! The stored features that format 5 added keep working after an upgrade. `generate/format_5.py`
//! stored them.

use std::fs;

use quorate_model::FormatVersion;
use quorate_test_support::machine::Need;
use quorate_test_support::skip::{lacks, skipped};
use serde_json::Value;

use crate::harness::{Sandbox, for_each_release_since, until};

/// Runs a test on the finalized cluster of each release that has format 5, with a new worker.
fn with_upgraded_cluster(test: impl Fn(Sandbox) + Sync) {
    for_each_release_since(FormatVersion::V5, |release| {
        let mut sandbox = Sandbox::with(release, &["data"]);
        fs::create_dir_all(sandbox.path("mounted/default")).expect("a folder");
        sandbox.start_server_with("--secrets-dir mounted");
        sandbox.finalize();
        sandbox.start_worker("--group cleaners");
        test(sandbox);
    });
}

fn runs_of(sandbox: &Sandbox, workflow: &str) -> Vec<Value> {
    sandbox.get(&format!("/v1/runs?workflow={workflow}"))["items"]
        .as_array()
        .expect("a list")
        .clone()
}

#[test]
fn schedule_on_assets_counts_the_stored_event_and_a_task_fires_its_trigger() {
    with_upgraded_cluster(|sandbox| {
        assert_eq!(runs_of(&sandbox, "on-assets").len(), 0);
        sandbox.run("submit rates-asset --wait");
        for workflow in ["on-assets", "on-task"] {
            let run = until(workflow, || runs_of(&sandbox, workflow).pop());
            sandbox.succeeds(run["id"].as_str().unwrap());
        }
    });
}

#[test]
fn retry_of_a_flow_reuses_the_stored_journal() {
    if lacks(Need::Program("python3")) {
        return skipped();
    }
    with_upgraded_cluster(|sandbox| {
        let invoice = |run: &str| {
            let log = sandbox.run(&format!("logs {run} billing"));
            log.lines().find(|line| line.starts_with("invoice ")).expect(&log).to_owned()
        };
        let old = sandbox.run_id("billing");
        sandbox.run("variable set fee 2");
        let new = sandbox.run(&format!("retry {old} --keep-results --wait -q"));
        assert_eq!(invoice(new.trim()), invoice(&old));
    });
}

#[test]
fn cancelled_run_still_runs_its_teardown() {
    with_upgraded_cluster(|sandbox| {
        let run = sandbox.run_id("torn");
        let state = || sandbox.get(&format!("/v1/runs/{run}"))["state"].take();
        until("the run to end", || (state() == "cancelled").then_some(()));
        assert_eq!(sandbox.run(&format!("logs {run} drop")), "dropped\n");
    });
}

#[test]
fn secret_is_read_from_its_stored_source() {
    with_upgraded_cluster(|sandbox| {
        fs::write(sandbox.path("mounted/default/mounted"), "nine-long\n").unwrap();
        let run = sandbox.run("submit sourced --wait -q");
        assert_eq!(sandbox.run(&format!("logs {} show", run.trim())), "9\n");
    });
}

#[test]
fn token_for_metrics_reads_nothing_else() {
    with_upgraded_cluster(|sandbox| {
        assert!(sandbox.run("api /metrics --token @metrics.token").contains("quorate_"));
        let listed = sandbox.command("ls --token @metrics.token").output().unwrap();
        assert_eq!(listed.status.code(), Some(8));
    });
}
