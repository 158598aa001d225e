//! The caps on unfinished runs and on workflows.

use std::fs;

use serde_json::Value;

use crate::monitoring::metrics;
use crate::user::{Server, User, until};

const REFUSAL: &str = "max_live_runs = 1";

fn apply(user: &User, name: &str, text: &str) {
    let file = user.file(&format!("{name}.yaml"), &format!("name: {name}\n{text}\n"));
    user.run(&format!("quorate apply -f {file}")).exits(0);
}

fn json(user: &User, line: &str) -> Value {
    serde_json::from_str(&user.run(&format!("{line} -o json")).exits(0).out).unwrap()
}

fn runs_of(user: &User, workflow: &str) -> Vec<Value> {
    let page = json(user, "quorate ls --limit 1000");
    let runs = page["items"].as_array().unwrap().iter();
    runs.filter(|run| run["workflow"] == workflow).cloned().collect()
}

fn await_output(user: &User, line: &str, text: &str) {
    until(text, || user.run(line).exits(0).out.contains(text).then_some(()));
}

#[test]
fn requests_beyond_the_run_cap_are_refused_but_repeats_get_their_first_answer() {
    let mut user = User::new();
    let server = Server::start_with(&mut user, &["--max-live-runs", "1"]);
    apply(&user, "short", "run: 'true'");
    apply(&user, "long", "run: exec sleep 600");
    let finished = user.run("quorate submit short --wait").exits(0).word();
    let once = "quorate submit long -q --idempotency-key once";
    let long = user.run(once).exits(0).word();

    let later = "quorate submit short --wait --idempotency-key later";
    user.run(later).exits(7).prints_stderr(REFUSAL);
    user.run(&format!("quorate retry {finished} --all")).exits(7).prints_stderr(REFUSAL);
    user.run("quorate backfill short --dates 2026-01-01").exits(7).prints_stderr(REFUSAL);
    assert_eq!(user.run(once).exits(0).word(), long);
    assert!(metrics(&server).contains("\nquorate_runs_open_limit 1.0\n"));

    user.run(&format!("quorate cancel {long}")).exits(0);
    user.run(&format!("quorate wait {long}")).exits(4);
    // The refusal is not stored under the key.
    user.run(later).exits(0);
}

#[test]
fn at_the_run_cap_schedules_record_a_refusal_and_file_triggers_wait() {
    let mut user = User::new();
    let _server = Server::start_with(&mut user, &["--max-live-runs", "1"]);
    apply(&user, "long", "run: exec sleep 600");
    let long = user.run("quorate submit long -q").exits(0).word();

    apply(&user, "beat", "schedule: '@every 1s'\nrun: 'true'");
    await_output(&user, "quorate schedule history beat -o json", REFUSAL);
    user.run("quorate schedule pause beat").exits(0);

    let file = user.home.path().join("orders.csv");
    let trigger = format!("{{file: {{path: {}, unchanged_for: 0s}}, poll: 1s}}", file.display());
    apply(&user, "inbox", &format!("triggers: [{trigger}]\nrun: 'true'"));
    // File times are coarse, so a file written at once may appear older than the trigger.
    let is_refused = || json(&user, "quorate get workflow/inbox").to_string().contains(REFUSAL);
    until("the trigger reports the cap", || {
        fs::write(&file, "1").unwrap();
        is_refused().then_some(())
    });
    assert!(runs_of(&user, "beat").is_empty() && runs_of(&user, "inbox").is_empty());

    user.run(&format!("quorate cancel {long}")).exits(0);
    until("the file starts a run", || runs_of(&user, "inbox").pop());
}

#[test]
fn backfills_and_run_triggers_wait_for_room() {
    let mut user = User::new();
    let _server = Server::start_with(&mut user, &["--max-live-runs", "1"]);
    // Each task fails if another one is running.
    let alone =
        format!("run: 'mkdir {0}; sleep 0.1; rmdir {0}'", user.temporary().join("m").display());
    apply(&user, "days", &alone);
    apply(&user, "after", &format!("triggers: [{{workflow: days}}]\n{alone}"));
    let line = "quorate backfill days --dates 2026-01-01,2026-01-02,2026-01-03 --parallel 3";
    user.run(line).exits(0);
    for workflow in ["days", "after"] {
        until("three runs succeed", || {
            let runs = runs_of(&user, workflow);
            assert!(runs.iter().all(|run| run["state"] != "failed"), "{runs:?}");
            (runs.iter().filter(|run| run["state"] == "succeeded").count() == 3).then_some(())
        });
    }
}

#[test]
fn parent_at_the_run_cap_runs_its_children_one_at_a_time() {
    let mut user = User::new();
    let _server = Server::start_with(&mut user, &["--max-live-runs", "1"]);
    let alone =
        format!("run: 'mkdir {0}; sleep 0.1; rmdir {0}'", user.temporary().join("m").display());
    apply(&user, "child", &alone);
    let tasks = "[{id: each, for_each: [1, 2, 3], workflow: child}, {id: one, workflow: child}]";
    apply(&user, "parent", &format!("tasks: {tasks}"));
    user.run("quorate submit parent --wait").exits(0);

    apply(&user, "detach", "tasks: [{id: a, workflow: {name: child, wait: false}}]");
    user.run("quorate submit detach --wait").exits(3);
    user.run("quorate ls tasks @last -o json").exits(0).prints(REFUSAL);
}

#[test]
fn cluster_over_the_workflow_cap_refuses_only_new_workflows() {
    let mut user = User::new();
    let server = Server::start(&mut user);
    apply(&user, "one", "run: 'true'");
    apply(&user, "two", "run: 'true'");
    drop(server);

    let server = Server::start_with(&mut user, &["--max-workflows", "1"]);
    apply(&user, "one", "run: echo changed");
    user.run("quorate submit two --wait").exits(0);
    let new = user.file("new.yaml", "name: new\nrun: 'true'\n");
    user.run(&format!("quorate apply -f {new}"))
        .exits(7)
        .prints_stderr("max_workflows leaves room for 0");
    assert!(metrics(&server).contains("\nquorate_workflows 2.0\n"));
    user.run("quorate delete workflow/one workflow/two --yes").exits(0);
    user.run(&format!("quorate apply -f {new}")).exits(0);
}
