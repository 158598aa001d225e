//! Imports the DolphinScheduler fixtures, and runs them to the end states that DolphinScheduler
//! would reach.

use serde_json::Value;

use crate::user::{Server, User};

/// Starts a server that holds the imported workflows.
fn imported() -> (User, Server) {
    let mut user = User::new();
    let server = Server::start(&mut user);
    let out = user.home.path().join("project").display().to_string();
    let fixtures = "api/import/testdata/dolphin";
    let line =
        format!("quorate import {fixtures}/control.json {fixtures}/children.json --out {out}");
    user.run(&line).exits(0);
    user.run(&format!("quorate apply -R -f {out}")).exits(0);
    (user, server)
}

fn submit(user: &User, arguments: &str) -> String {
    user.run(&format!("quorate submit {arguments}")).exits(0).word()
}

/// Waits for a run. Returns its state, and the tasks that did not succeed.
fn outcome(user: &User, run: &str) -> String {
    user.run(&format!("quorate wait {run} --timeout 3m"));
    let json = |command: &str| -> Value {
        serde_json::from_str(&user.run(&format!("quorate {command} {run} -o json")).exits(0).out)
            .unwrap()
    };
    let mut text = json("describe")["state"].as_str().unwrap().to_owned();
    let tasks = json("ls tasks");
    for task in
        tasks["items"].as_array().unwrap().iter().filter(|task| task["state"] != "succeeded")
    {
        text += &format!(" {}:{}", task["id"].as_str().unwrap(), task["state"].as_str().unwrap());
    }
    text
}

#[track_caller]
fn assert_outcomes(user: &User, cases: &[(&str, &str)]) {
    for (arguments, expected) in cases {
        assert_eq!(outcome(user, &submit(user, arguments)), *expected, "{arguments}");
    }
}

#[track_caller]
fn assert_prints(user: &User, arguments: &str, lines: &[&str]) {
    let run = submit(user, arguments);
    let outcome = outcome(user, &run);
    let log = user.run(&format!("quorate logs {run}")).exits(0).out;
    assert_eq!(outcome, "succeeded", "{log}");
    for line in lines {
        assert!(log.lines().any(|logged| logged.ends_with(line)), "{line} is not in {log}");
    }
}

#[test]
fn conditions_handle_only_the_failures_that_they_test() {
    let (user, _server) = imported();
    let blocked = "failed prepare:failed load:upstream_failed check:upstream_failed \
        publish:upstream_failed repair:upstream_failed report:upstream_failed";
    assert_outcomes(
        &user,
        &[
            ("conditions", "succeeded repair:skipped"),
            ("conditions -p load_exit=1", "succeeded load:failed publish:skipped"),
            ("conditions -p prepare_exit=1", blocked),
            ("shared-failure", "failed load:failed publish:upstream_failed"),
        ],
    );
}

#[test]
fn switch_skips_other_branches_and_joins_run() {
    let (user, _server) = imported();
    assert_outcomes(
        &user,
        &[
            ("switch", "succeeded odd:skipped after_odd:skipped"),
            ("switch -p mode=dry", "succeeded big:skipped"),
            ("switch -p size=3", "succeeded big:skipped"),
            (
                "switch -p size=2",
                "succeeded big:skipped odd:skipped after_odd:skipped last:skipped",
            ),
        ],
    );
}

#[test]
fn parameters_keep_their_precedence_and_reach_sub_workflows() {
    let (user, _server) = imported();
    let lines = [
        "level=upstream hidden=f(x) silent=declared next=42",
        "day=20240229 path=/data/20240229 ${{ run.id }} ${% if",
        "biz=20240229 month=2024-02-29 hour=23:30",
        "own=shell code=ran",
        "local=upstream and local",
        "apart=global",
    ];
    assert_prints(&user, "parameters --logical-time 2024-03-01T00:30:00+08:00", &lines);
    assert_prints(&user, "parent", &["result=eu-7-mine", "depth=deep"]);
    assert_prints(&user, "parent -p region=asia", &["result=asia-7-mine"]);
}

#[test]
fn dependent_task_follows_the_runs_of_its_period() {
    let (user, _server) = imported();
    let on = |day: u8| format!("--logical-time 2024-03-0{day}T01:00:00+08:00");
    let waiting = submit(&user, &format!("waiter {}", on(2)));
    let skipped = "succeeded odd:skipped after_odd:skipped";
    assert_outcomes(&user, &[(&format!("switch {}", on(2)), skipped)]);
    user.run(&format!("quorate why {waiting}"))
        .exits(0)
        .prints("waiting for publish in conditions");
    assert_outcomes(&user, &[(&format!("conditions {}", on(1)), "succeeded repair:skipped")]);
    assert_eq!(outcome(&user, &waiting), "succeeded");

    let failed = submit(&user, &format!("conditions -p prepare_exit=1 {}", on(2)));
    assert!(outcome(&user, &failed).starts_with("failed"));
    // From 3.2.2, a run that never reached the awaited task does not count.
    let waiting = submit(&user, &format!("waiter {}", on(3)));
    assert_outcomes(&user, &[(&format!("switch {}", on(3)), skipped)]);
    user.run(&format!("quorate why {waiting}"))
        .exits(0)
        .prints("waiting for publish in conditions");
    let again =
        user.run(&format!("quorate retry {failed} --all -p prepare_exit=0")).exits(0).word();
    assert_eq!(outcome(&user, &again), "succeeded repair:skipped");
    assert_eq!(outcome(&user, &waiting), "succeeded");
}

#[test]
fn unconverted_task_fails_with_its_reason() {
    let (user, _server) = imported();
    let run = submit(&user, "unsupported");
    assert_eq!(outcome(&user, &run), "failed notebook:failed stale:failed");
    let log = user.run(&format!("quorate logs {run} notebook")).exits(0);
    assert!((log.out + &log.err).contains("the task type JUPYTER has no counterpart"));
}
