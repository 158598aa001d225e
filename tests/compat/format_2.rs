//! The stored features that format 2 added keep working after an upgrade. `generate/format_2.py`
//! stored them.

use std::fs;

use quorate_model::FormatVersion;

use crate::harness::{Sandbox, for_each_release_since, until};
use crate::stored::keep_registration;

/// Runs a test on the finalized cluster of each release that has format 2.
fn with_upgraded_cluster(test: impl Fn(Sandbox) + Sync) {
    for_each_release_since(FormatVersion::V2, |release| {
        let mut sandbox = Sandbox::with(release, &["data", "worker", "engine"]);
        keep_registration(&sandbox);
        sandbox.start_server();
        sandbox.finalize();
        test(sandbox);
    });
}

/// Approves a run of `project` as the stored user. Its last task needs the bundle, the setup script
/// and an input.
fn finish_project(sandbox: &Sandbox, run: &str) {
    let password = fs::read_to_string(sandbox.path("ann.password")).expect("a password");
    let login = serde_json::json!({"user": "ann", "password": password.trim()});
    fs::write(sandbox.path("login.json"), login.to_string()).expect("the folder is writable");
    let session = sandbox.json("api POST /v1/sessions -d @login.json");
    let token = session["token"].as_str().expect("a token");
    sandbox.run(&format!("approve {run} ask --token {token}"));
    sandbox.succeeds(run);
    assert_eq!(sandbox.run(&format!("logs {run} consume")), "hello from out\n1,2\n");
}

#[test]
fn worker_with_a_stored_credential_gets_the_bundle_and_the_inputs() {
    with_upgraded_cluster(|mut sandbox| {
        sandbox.start_worker_with("--data empty --credential worker.credential");
        finish_project(&sandbox, &sandbox.run_id("project"));
    });
}

#[test]
fn backup_restores_bundles_and_users() {
    for_each_release_since(FormatVersion::V2, |release| {
        let mut sandbox = Sandbox::with(release, &[]);
        sandbox.run("snapshot restore backup.snapshot --data data --no-pause");
        sandbox.start_server();
        sandbox.start_worker("");
        let run = sandbox.run("submit project -q").trim().to_owned();
        let is_asking = || sandbox.get(&format!("/v1/runs/{run}"))["tasks"]["asking"] == 1;
        until("the approval", || is_asking().then_some(()));
        finish_project(&sandbox, &run);
    });
}

#[test]
fn remote_job_is_adopted_and_not_submitted_again() {
    with_upgraded_cluster(|mut sandbox| {
        let engine = sandbox.path("engine");
        let submissions = || -> String {
            let files = fs::read_dir(&engine).unwrap();
            files.map(|file| fs::read_to_string(file.unwrap().path()).unwrap()).collect()
        };
        assert_eq!(submissions(), "submitted\n".repeat(3));
        fs::write(engine.join("done"), "").unwrap();
        sandbox.start_worker("");
        sandbox.succeeds(&sandbox.run_id("job"));
        assert_eq!(submissions(), "submitted\n".repeat(3));
    });
}

#[test]
fn run_with_non_ascii_names_is_read_and_rerun() {
    with_upgraded_cluster(|mut sandbox| {
        let old = sandbox.run_id("names");
        assert_eq!(sandbox.run("ls --workflow Übersicht -q").trim(), old);
        sandbox.start_worker("");
        let new = sandbox.run(&format!("retry {old} --all -q")).trim().to_owned();
        sandbox.succeeds(&new);
        for run in [old, new] {
            assert!(sandbox.run(&format!("logs {run} 抽取")).starts_with("华东\n"));
        }
    });
}

#[test]
fn token_keeps_its_read_limit() {
    with_upgraded_cluster(|sandbox| {
        assert_eq!(sandbox.run("ls workflows -q --token @reader.token"), "project\n");
    });
}

#[test]
fn removed_schedule_gets_its_history_back() {
    with_upgraded_cluster(|sandbox| {
        sandbox.run("restore dropped 1");
        let history = sandbox.get("/v1/schedules/dropped/history");
        assert_eq!(history["items"].as_array().map(Vec::len), Some(1), "{history}");
    });
}
