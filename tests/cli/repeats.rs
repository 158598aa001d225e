//! Retries that could repeat a success. The tasks record their own executions in a file.

use std::fs;
use std::io::Write as _;
use std::process::Stdio;

use quorate_test_support::skip::skip;
use serde_json::Value;

use crate::user::{Ran, Running, Server, User};

const MAIL: &str = "environment: prod
tasks:
  - {id: send, run: echo send >> LOG}
  - {id: archive, needs: send, run: 'test -n \"${ARCHIVE:-}\" && echo archive >> LOG'}";
const LOOP: &str = "environment: prod
tasks:
  - id: each
    for_each: [send, archive]
    env: {STEP: '${{ item }}'}
    run: test $STEP${ARCHIVE:-} != archive && echo $STEP >> LOG";
const CALL: &str = "tasks: [{id: call, workflow: mail}]";
const CALLS: &str = "tasks: [{id: call, for_each: [1], workflow: mail}]";
const REPEAT: &str = "task send runs again in full, because environment prod has changed";

struct Office {
    _server: Server,
    user: User,
}

impl Office {
    fn new() -> Self {
        let mut user = User::new();
        let office = Self { _server: Server::start(&mut user), user };
        office.apply("mail", MAIL);
        office
    }

    fn run(&self, words: &str) -> Ran {
        self.user.run(&format!("quorate {words}"))
    }

    fn apply(&self, name: &str, text: &str) {
        let text = text.replace("LOG", self.user.home.path().join("log").to_str().unwrap());
        let file = self.user.file(&format!("{name}.yaml"), &format!("{text}\n"));
        self.run(&format!("apply {file}")).exits(0);
    }

    /// Lets a run send and then fail. Afterwards, applies each of the `edits` to its environment.
    fn fail(&self, text: &str, edits: &[&str]) -> String {
        self.run("-y environment rm prod --force");
        self.run("environment set prod REGION=eu").exits(0);
        self.apply("w", text);
        let run = self.run("submit w --wait -q").exits(3).word();
        assert_eq!(self.executed(), "send");
        for edit in edits {
            self.run(&format!("environment set prod {edit}")).exits(0);
        }
        run
    }

    /// Returns the executions since the last call, sorted.
    fn executed(&self) -> String {
        let log = self.user.home.path().join("log");
        let text = fs::read_to_string(&log).unwrap_or_default();
        fs::write(log, "").unwrap();
        let mut lines: Vec<_> = text.lines().collect();
        lines.sort_unstable();
        lines.join(" ")
    }

    fn on_terminal(&self, words: &str, answer: &str) -> Ran {
        self.typed(&format!("QUORATE {words}"), answer)
    }

    /// Runs a shell line in a terminal.
    fn typed(&self, line: &str, answer: &str) -> Ran {
        let line = line.replace("QUORATE", concat!("'", env!("CARGO_BIN_EXE_quorate"), "'"));
        let mut command = self.user.program("script");
        command.args(["-qec", &line, "/dev/null"]).env("TERM", "dumb");
        let mut running = Running::of(command.stdin(Stdio::piped()));
        let mut keyboard = running.child.stdin.take().unwrap();
        keyboard.write_all(answer.as_bytes()).unwrap();
        running.ends()
    }
}

#[test]
fn added_variable_repeats_nothing() {
    let office = Office::new();
    for file in [MAIL, LOOP, CALL, CALLS] {
        let run = office.fail(file, &["ARCHIVE=typo", "ARCHIVE=cold ZONE=a"]);
        let retried = office.run(&format!("retry {run} --wait")).exits(0);
        assert_eq!(office.executed(), "archive", "{file}");
        assert!(!retried.err.contains("warning"), "{retried:?}");
    }
}

#[test]
fn added_variable_that_replaces_the_workers_is_a_change() {
    let office = Office::new();
    let run = office.fail(MAIL, &["ARCHIVE=cold TZ=America/New_York"]);
    office.run(&format!("retry {run} --dry-run")).exits(0).prints_stderr("[repeated-success]");
}

#[test]
fn changed_variable_is_listed_and_its_results_can_be_kept() {
    let office = Office::new();
    for file in [MAIL, LOOP, CALL, CALLS] {
        let run = office.fail(file, &["ARCHIVE=cold REGION=us"]);
        office.run(&format!("retry {run} --dry-run")).exits(0).prints_stderr("[repeated-success]");
        office.run(&format!("retry {run} --keep-results --wait")).exits(0);
        assert_eq!(office.executed(), "archive", "{file}");
        office
            .run(&format!("retry {run} --keep-results"))
            .exits(7)
            .prints_stderr("nothing is left");
        office.run(&format!("retry {run} --wait")).exits(7).prints_stderr("--yes");
        assert_eq!(office.executed(), "", "{file}");
        office.run(&format!("retry {run} --wait -y")).exits(0).prints_stderr("[repeated-success]");
        assert_eq!(office.executed(), "archive send", "{file}");
    }
}

#[test]
fn sub_workflow_with_a_new_version_keeps_its_results_on_request() {
    let office = Office::new();
    for file in [CALL, CALLS] {
        office.apply("mail", MAIL);
        let run = office.fail(file, &[]);
        let fixed = MAIL.replace("test -n", "test -z");
        office
            .apply("mail", &fixed.replace("tasks:", "tasks:\n  - {id: new, run: echo new >> LOG}"));
        office.run(&format!("retry {run} --dry-run")).prints_stderr("task send of mail runs again");
        office.run(&format!("retry {run} --keep-results --wait")).exits(0);
        assert_eq!(office.executed(), "archive new", "{file}");
    }
}

#[test]
fn bulk_retry_lists_repeats_and_can_keep_them() {
    let office = Office::new();
    for (flag, expected) in [("-y", "archive send"), ("--keep-results", "archive")] {
        let run = office.fail(MAIL, &["ARCHIVE=cold REGION=us"]);
        office.run(&format!("bulk retry {run} --dry-run")).exits(0).prints_stderr(REPEAT);
        office.run(&format!("bulk retry {run}")).exits(1).prints_stderr("--yes");
        let done = office.run(&format!("bulk retry {run} {flag} -o json")).exits(0);
        assert_eq!([&done.out, &done.err].map(|it| it.contains(REPEAT)), [flag == "-y"; 2]);
        let report: Value = serde_json::from_str(&done.out).unwrap();
        office.run(&format!("wait {}", report["items"][0]["rerun"].as_str().unwrap())).exits(0);
        assert_eq!(office.executed(), expected);
    }
}

#[test]
fn terminal_asks_only_before_a_success_is_repeated() {
    let office = Office::new();
    if office.user.program("script").arg("--version").output().is_err() {
        return skip("script is not installed");
    }
    let run = office.fail(MAIL, &["ARCHIVE=cold"]);
    office.on_terminal(&format!("retry {run} --wait"), "n\n").exits(0);
    assert_eq!(office.executed(), "archive");

    let accepting = format!("accept_warnings: [repeated-success]\n{MAIL}");
    let run = office.fail(&accepting, &["ARCHIVE=cold REGION=us"]);
    for words in ["retry RUN", "bulk retry RUN", "mark-success RUN archive --rerun"] {
        office.on_terminal(&words.replace("RUN", &run), "n\n").exits(2).prints(REPEAT);
    }
    office.on_terminal(&format!("retry {run} --wait"), "y\n").exits(0);
    assert_eq!(office.executed(), "archive send");
}

#[test]
fn pipeline_asks_on_the_terminal_unless_nobody_can_answer() {
    let office = Office::new();
    if office.user.program("script").arg("--version").output().is_err() {
        return skip("script is not installed");
    }
    let run = office.fail(MAIL, &["ARCHIVE=cold REGION=us"]);
    for verb in ["bulk retry", "retry --wait"] {
        let line = format!("echo {run} | xargs QUORATE {verb}");
        office.typed(&line, "n\n").exits(123).prints(REPEAT).prints("nothing was changed");
        assert_eq!(office.executed(), "");
    }
    for (line, answer, code, expected) in [
        ("echo n | QUORATE retry RUN --wait", "y\n", 0, "archive send"),
        ("QUORATE retry RUN --wait </dev/null 2>/dev/null", "y\n", 7, ""),
        ("set -m; QUORATE retry RUN --wait </dev/null & wait $!", "y\n", 7, ""),
    ] {
        let run = office.fail(MAIL, &["ARCHIVE=cold REGION=us"]);
        office.typed(&line.replace("RUN", &run), answer).exits(code);
        assert_eq!(office.executed(), expected, "{line}");
    }
}

#[test]
fn resumed_loop_is_not_reported_as_left_out() {
    let office = Office::new();
    let run = office.fail(LOOP, &["ARCHIVE=cold REGION=us"]);
    let preview = office.run(&format!("retry {run} --keep-results --dry-run")).exits(0);
    preview.prints_stderr("task each reruns only its unfinished work, although");
}

#[test]
fn item_that_moves_in_a_parameter_is_not_repeated_unasked() {
    let office = Office::new();
    let tasks = LOOP.replace("[send, archive]", "'${{ params.steps }}'");
    let run = office.fail(&format!("params: {{steps: [archive, send]}}\n{tasks}"), &[]);
    let steps = office.user.file("steps.json", r#"["send"]"#);
    let retry = format!("retry {run} -p steps=@{steps} --keep-results --wait");
    office.run(&retry).exits(7).prints_stderr("items of task each have moved");
    assert_eq!(office.executed(), "");
}

#[test]
fn automatic_retry_resumes_a_sub_workflow() {
    let office = Office::new();
    let flaky = "{id: flaky, needs: send, run: 'test -e LOG.up || { touch LOG.up; exit 1; }'}";
    office.apply("child", &format!("tasks: [{{id: send, run: echo send >> LOG}}, {flaky}]"));
    office.apply("w", "tasks: [{id: call, retry: {limit: 1, delay: 0s}, workflow: child}]");
    office.run("submit w --wait").exits(0);
    assert_eq!(office.executed(), "send");
}

#[test]
fn repair_and_backfill_can_keep_results() {
    let office = Office::new();
    for (day, words) in [
        ("2024-01-01", "repair w --from DAY --to DAY -y"),
        ("2024-01-02", "backfill w --at DAY"),
        ("2024-01-03", "backfill --failed-of ID"),
    ] {
        office.run("-y environment rm prod --force");
        office.run("environment set prod REGION=eu").exits(0);
        office.apply("w", &format!("schedule: {{cron: 0 0 * * *, paused: true}}\n{MAIL}"));
        let id = office.run(&format!("backfill w --at {day} --wait -q")).exits(3).word();
        assert_eq!(office.executed(), "send");
        office.run("environment set prod ARCHIVE=cold REGION=us").exits(0);
        let line = words.replace("DAY", day).replace("ID", &id);
        if words.contains("--failed-of") {
            office.run(&line).exits(7).prints_stderr("task send of w runs again");
        }
        office.run(&format!("{line} --keep-results --wait")).exits(0);
        assert_eq!(office.executed(), "archive", "{words}");
    }
}
