//! Reasons from the command line to the history, child runs and notifications.

use serde_json::{Value, json};

use crate::site::{Site, ok};
use crate::user::{Running, Server, User, until};

/// Formats 1 and 2 store this sentence for a missing workflow named `needed`.
const LOOKALIKE: &str = "no workflow needed";

fn get(user: &User, path: &str) -> Value {
    serde_json::from_str(&user.run(&format!("quorate api /v1/runs/{path}")).exits(0).out).unwrap()
}

fn submit(user: &User, source: &str) -> String {
    user.run(&format!("quorate submit {}", user.file("flow.yaml", source))).exits(0).word()
}

/// Runs a command with [`LOOKALIKE`] as its reason, and returns the run that it prints.
fn act(user: &User, line: &str) -> String {
    let mut command = user.command(&format!("quorate {line} --reason"));
    Running::of(command.arg(LOOKALIKE)).ends().exits(0).word()
}

fn wait_for(user: &User, path: &str, state: &str) -> Value {
    until(state, || Some(get(user, path)).filter(|found| found["state"] == state))
}

#[test]
fn task_actions_record_and_show_their_reason() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    for action in ["skip", "kill", "mark-success", "approve", "reject"] {
        let run = submit(&user, "tasks: [{id: a, approval: {message: go}}]");
        wait_for(&user, &format!("{run}/tasks/a"), "asking");
        act(&user, &format!("{action} {run} a"));
        user.run(&format!("quorate ls tasks {run}")).exits(0).prints(LOOKALIKE);
        user.run(&format!("quorate why {run}/a")).exits(0).prints(LOOKALIKE);
    }
    let rerun = act(&user, "mark-success @last a --rerun");
    assert_eq!(
        get(&user, &rerun)["retry"]["reason"],
        format!("marked a as succeeded: {LOOKALIKE}")
    );
}

#[test]
fn reason_of_an_action_replaces_the_note_of_an_earlier_attempt() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let inner = user.file("inner.yaml", "name: inner\ntasks: [{id: load, run: 'false'}]");
    user.run(&format!("quorate apply -f {inner}")).exits(0);
    let run = submit(&user, "tasks: [{id: a, workflow: inner, retry: {limit: 1, delay: 1h}}]");
    assert_eq!(wait_for(&user, &format!("{run}/tasks/a"), "retrying")["note"], "load failed");
    act(&user, &format!("skip {run} a"));
    user.run(&format!("quorate ls tasks {run}")).exits(0).prints(LOOKALIKE);
}

#[test]
fn reasons_reach_child_runs_and_notifications_and_survive_a_restart() {
    let mut user = User::new();
    let server = Server::start(&mut user);
    let site = Site::start(|_| ok("{}"));
    user.run(&format!("quorate channel set ops webhook url={} --every 0s", site.url("/"))).exits(0);
    let alert = |event: &str| {
        until("the alert arrives", || {
            let bodies = site.requests().into_iter().map(|request| request.body);
            let payloads = bodies.map(|body| serde_json::from_str::<Value>(&body).unwrap());
            let mut alerts = payloads.flat_map(|one| one["alerts"].as_array().unwrap().clone());
            alerts.find(|alert| alert["event"] == event)
        })
    };

    let failed = submit(&user, "tasks: [{id: a, for_each: [1, 2], run: 'false'}]");
    assert_eq!(
        alert("failure")["reason_code"],
        json!({"code": "task_failed", "args": {"task": "a"}})
    );
    let asking = submit(
        &user,
        &format!("tasks: [{{id: a, for_each: [1], approval: {{message: {LOOKALIKE}}}}}]"),
    );
    assert!(alert("approval")["text"].as_str().unwrap().ends_with(LOOKALIKE));
    act(&user, &format!("cancel {asking}"));

    drop(server);
    let _server = Server::start(&mut user);
    assert_eq!(get(&user, &asking)["reason"], LOOKALIKE);
    let task = get(&user, &format!("{asking}/tasks/a"));
    let child = get(&user, task["runs"][0]["run"].as_str().unwrap());
    assert_eq!(child["reason_code"]["code"], "parent_run_stopped");
    let code = json!({"code": "tasks_failed", "args": {"task": "a.0", "more": 1}});
    assert_eq!(get(&user, &format!("{failed}/tasks/a"))["note_code"], code);
}
