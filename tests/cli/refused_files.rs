//! Files that a trigger refuses, until someone fixes the cause.

use std::fs;
use std::time::Duration;

use crate::user::{Server, User, until};

const INBOX: &str = "\
concurrency: {limit: 1, on_conflict: queue}
params: {object: none}
triggers:
  file: {path: HOME/*.csv, unchanged_for: 0s}
  poll: 1s
  params: {object: '${{ event.path }}'}
secrets: [PW]
env: {INPUT_URI: '${{ params.object }}'}
run: basename $INPUT_URI .csv >> HOME/log
";

fn apply(user: &User, text: &str) {
    let file = user.file("inbox.yaml", &text.replace("HOME", user.home.path().to_str().unwrap()));
    user.run(&format!("quorate apply {file}")).exits(0);
}

fn arrive(user: &User, name: &str) {
    // File times are coarse, so a file written at once may appear older than the last step.
    std::thread::sleep(Duration::from_millis(50));
    user.file(&format!("{name}.csv"), "1");
}

fn loaded(user: &User, files: usize) -> String {
    let read = || fs::read_to_string(user.home.path().join("log")).ok();
    until("the files are loaded", || read().filter(|log| log.lines().count() >= files))
}

/// The `broken` workflow refuses files with this `reason`. Their names sort against their order.
fn recovers(broken: &str, reason: &str, fix: impl Fn(&User)) {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    user.run_with_stdin("quorate secret set PW", "a-long-password").exits(0);
    apply(&user, INBOX);
    arrive(&user, "d");
    assert_eq!(loaded(&user, 1), "d\n");
    apply(&user, broken);
    arrive(&user, "c");
    arrive(&user, "b");
    let shown = || user.run("quorate get workflow/inbox -o json").out;
    until("the trigger refuses a file", || shown().contains(reason).then_some(()));
    // Two polls, in case the first one saw only one file.
    std::thread::sleep(Duration::from_secs(2));
    fix(&user);
    arrive(&user, "a");
    assert_eq!(loaded(&user, 4), "d\nc\nb\na\n");
}

#[test]
fn new_version_runs_refused_files_in_order() {
    let broken = INBOX.replace("params.object }}", "params.object | trim }}");
    let fixed = format!("{broken}allow_overrides: [params.object]\n");
    recovers(&broken, "may not set params.object", |user| apply(user, &fixed));
}

#[test]
fn new_variable_runs_refused_files_in_order() {
    let broken = INBOX.replace("object: none", "object: none, area: '${{ vars.area }}'");
    recovers(&broken, "\"refusal\": \"", |user| {
        drop(user.run("quorate variable set area eu").exits(0))
    });
}

#[test]
fn corrected_condition_runs_refused_files_in_order() {
    let broken = INBOX.replace("  poll:", "  when: 1 // (event.size - 1) > 0\n  poll:");
    recovers(&broken, "\"refusal\": \"", |user| apply(user, INBOX));
}
