//! Commands that could remove something by accident.

use std::io::Write as _;
use std::process::Stdio;

use quorate_test_support::skip::{missing, skipped};

use super::Repo;
use crate::user::{Ran, Running};

const SALES: [(&str, &str); 2] = [
    (
        "sales.yaml",
        "schedule: [{name: nightly, cron: '0 2 1 1 *'}]\ntriggers: {webhook: KEY}\nrun: echo old\n",
    ),
    ("draft.yaml", "name: sales\nrun: echo new\n"),
];

/// Runs a command on a terminal and types `answer`. Both output streams end up in `out`.
fn on_terminal(repo: &Repo, words: &str, answer: &str) -> Option<Ran> {
    if repo.user.program("script").arg("--version").output().is_err() {
        return missing("script");
    }
    let line = format!("'{}' {words}", env!("CARGO_BIN_EXE_quorate"));
    let mut command = repo.user.program("script");
    command.args(["-qec", &line, "/dev/null"]).env("TERM", "xterm").current_dir(&repo.dir);
    let mut running = Running::of(command.stdin(Stdio::piped()));
    let mut keyboard = running.child.stdin.take().unwrap();
    keyboard.write_all(answer.as_bytes()).unwrap();
    Some(running.ends())
}

#[test]
fn submit_stores_nothing_with_no_save_and_asks_without_it() {
    let repo = Repo::with_server(&SALES);
    repo.run("quorate apply sales.yaml").exits(0);
    let tried = repo.run("quorate submit draft.yaml --no-save --watch").exits(0).prints("new");
    assert!(!tried.err.contains("removes"), "{tried:?}");
    repo.run("quorate diff sales.yaml").exits(0);

    let refused = repo.run("quorate submit draft.yaml").exits(2).prints_stderr("--yes");
    refused.prints_stderr("removes schedule sales:nightly").prints_stderr("removes trigger");
    repo.run("quorate diff sales.yaml").exits(0);
    repo.run("quorate submit draft.yaml --yes").exits(0).prints_stderr("restore sales 1");
    repo.run("quorate diff draft.yaml").exits(0);
}

#[test]
fn submit_asks_on_a_terminal() {
    let repo = Repo::with_server(&SALES);
    repo.run("quorate apply sales.yaml").exits(0);
    let Some(declined) = on_terminal(&repo, "submit draft.yaml", "n\n") else { return skipped() };
    declined.exits(2).prints("this changes the stored workflow sales; continue?");
    repo.run("quorate diff sales.yaml").exits(0);
    on_terminal(&repo, "submit draft.yaml", "y\n").unwrap().exits(0);
    repo.run("quorate diff draft.yaml").exits(0);
}

#[test]
fn a_large_upload_shows_progress_only_on_a_terminal() {
    let dump = "x".repeat(8 << 20);
    let repo = Repo::with_server(&[("w.yaml", "files: .\nrun: 'true'\n"), ("dump.csv", &dump)]);
    let piped = repo.run("quorate apply .").exits(0);
    assert_eq!(
        piped.err,
        "uploaded 2 files of w (8.0 MiB)\ndeploy 1 is in effect; undo it with `quorate rollback 1`\n"
    );
    repo.write("dump.csv", &"y".repeat(8 << 20));
    let Some(shown) = on_terminal(&repo, "apply .", "") else { return skipped() };
    shown.exits(0).prints("uploading");
}

#[test]
fn workflow_that_another_needs_is_not_deleted() {
    let repo = Repo::with_server(&[
        ("child.yaml", "run: 'true'\n"),
        ("parent.yaml", "tasks: [{id: a, workflow: child}]\n"),
        ("later.yaml", "tasks: [{id: a, wait: {workflow: child}}]\n"),
    ]);
    repo.run("quorate apply .").exits(0);
    repo.run("quorate delete child -y").exits(1).prints_stderr("delete later, parent [");
    repo.run("quorate apply parent.yaml --prune -y").exits(1).prints_stderr("delete parent [");
    repo.run("quorate delete workflow/child parent -y").exits(1).prints_stderr("delete later [");
    repo.write("parent.yaml", "run: 'true'\n");
    repo.run("quorate apply parent.yaml --prune -y").exits(0);
    repo.run("quorate describe workflow/child").exits(6);
}

#[test]
fn schedule_commands_take_a_workflow_with_one_schedule() {
    let repo = Repo::with_server(&SALES);
    repo.run("quorate apply sales.yaml").exits(0);
    repo.run("quorate schedule pause sales").exits(0).prints("sales:nightly");
    repo.run("quorate schedule next sales").exits(0).prints_stderr("sales:nightly is paused");
    repo.run("quorate schedule resume sales").exits(0).prints("sales:nightly");
    repo.run("quorate schedule history sales").exits(0);
    repo.run("quorate schedule trigger sales").exits(0);
}

#[test]
fn restore_asks_before_it_lowers_the_retention() {
    let repo = Repo::with_server(&[]);
    for runs in [1, 100] {
        repo.write("w.yaml", &format!("retention: {{runs: {runs}}}\nrun: 'true'\n"));
        repo.run("quorate apply w.yaml").exits(0);
    }
    repo.run("quorate restore w 1").exits(2).prints_stderr("[changed-retention]");
    repo.run("quorate restore w 1 --yes").exits(0);
    repo.run("quorate restore w 2").exits(0);
}
