//! Commands that need no server.

use std::fs;
use std::path::PathBuf;
use std::process::Stdio;

use crate::user::{User, until};

#[test]
fn rejects_invalid_command_lines() {
    let user = User::new();
    user.run("quorate sumbit").exits(2).prints_stderr("submit");
    user.run("quorate ls tasks").exits(2).prints_stderr("<RUN>");
    user.run("quorate submit x --timeout 3").exits(2).prints_stderr("3s or 3m");
    user.run("quorate ls --limit 0").exits(2).prints_stderr("1 to 1000");
    user.run("quorate get everything").exits(2).prints_stderr("use KIND or KIND/NAME");
    user.run("quorate server --lease 5").exits(2).prints_stderr("10s");
}

#[test]
fn an_unreachable_server_error_suggests_a_fix() {
    let user = User::new();
    user.run("quorate ls").exits(9).prints_stderr("quorate server --dev");
    user.run("quorate ls --address nowhere:what")
        .exits(2)
        .prints_stderr("--address http://HOST:PORT");
}

#[test]
fn a_closed_stdout_is_not_an_error() {
    let user = User::new();
    let mut command = user.command("quorate completion bash");
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    drop(child.stdout.take());
    let ended = child.wait_with_output().unwrap();
    assert!(ended.status.success() && ended.stderr.is_empty(), "{ended:?}");
}

#[test]
fn runs_a_file_without_a_server() {
    let user = User::new();
    let hello = user.run("quorate run examples/hello.quorate.yaml").exits(0);
    hello
        .prints_stderr("✓ main  succeeded")
        .prints_stderr("hello succeeded in")
        .prints("main | Hello from run ");
    let silent = user.run("quorate run examples/hello.quorate.yaml -o name").exits(0);
    assert!(!silent.out.contains("Hello"), "{silent:#?}");

    let artifacts = user.home.path().join("artifacts");
    let line = format!(
        "quorate run examples/etl.quorate.yaml -p minimum=50 --artifacts {}",
        artifacts.display()
    );
    user.run(&line).exits(0).prints("total=184.50\n").prints("revenue.csv  load");
    let saved = fs::read_to_string(artifacts.join("load/revenue.csv")).unwrap();
    assert!(saved.contains(",France,1,120.00"), "{saved}");
    assert_eq!(user.leftovers(), Vec::<PathBuf>::new());
}

#[test]
fn logical_time_sets_the_dates_of_a_run() {
    let user = User::new();
    user.run("quorate run examples/dates.quorate.yaml --logical-time 2028-02-29 -p region=us")
        .exits(0)
        .prints("day=2028/02/29\n")
        .prints("before=2028-02-28\n")
        .prints("week=2028-02-28 to 2028-03-05\n")
        .prints("month=202802\n")
        .prints("month_end=2028-02-29\n")
        .prints("last_year=2027-02-28\n");
    // Half an hour before midnight in UTC it is tomorrow in Paris.
    user.run("quorate run examples/dates.quorate.yaml --logical-time 2026-12-31T23:30:00Z")
        .exits(0)
        .prints("day=2027/01/01\n");
    user.run("quorate run examples/dates.quorate.yaml -p region=uk")
        .exits(2)
        .prints_stderr("parameter `region` must be one of eu, us");
    user.run("quorate run examples/dates.quorate.yaml -p day=2027-02-29")
        .exits(2)
        .prints_stderr("-p day=2026-02-28");
    user.run("quorate run examples/dates.quorate.yaml --logical-time soon")
        .exits(1)
        .prints_stderr("use a format like 2026-11-20");
}

/// Checks the precedence table in `docs/reference/expressions.md`.
#[test]
fn the_most_specific_value_takes_precedence() {
    let user = User::new();
    let text = r#"
params: {of_file: file, given: file, twice: file, made: "${{ params.given }} made", var: "${{ vars.b }}"}
vars: {a: file, b: file}
env: {OF_ALL: workflow, OF_ONE: workflow, HOME: workflow}
tasks:
  - id: a
    env: {OF_ONE: task, VARS: "${{ vars.a }} ${{ vars.b }}"}
    run: |
      echo "a=$OF_ALL $OF_ONE $HOME $QUORATE_TASK" >> "$QUORATE_OUTPUT"
      echo "vars=$VARS" >> "$QUORATE_OUTPUT"
outputs:
  params: ${{ params.of_file }}, ${{ params.given }}, ${{ params.twice }}, ${{ params.made }}
  vars: ${{ tasks.a.outputs.vars }}, ${{ params.var }}
  env: ${{ tasks.a.outputs.a }}
"#;
    let file = user.file("words.yaml", text);
    user.run(&format!(
        "quorate run {file} -p given=first -p twice=first -p twice=second --var b=given"
    ))
    .exits(0)
    .prints("params=file, first, second, first made\n")
    .prints("env=workflow task workflow a\n")
    .prints("vars=file given, given\n");
}

#[test]
fn the_exit_code_reflects_the_run_result() {
    let user = User::new();
    let failing = user.file("failing.yaml", "run: echo no luck; exit 7\n");
    user.run(&format!("quorate run {failing}"))
        .exits(3)
        .prints_stderr("failed #1")
        .prints_stderr("exit code 7")
        .prints("main | no luck");
    user.run(&format!("quorate run {failing} -o json")).exits(3).prints_stderr("main | no luck");
    let late = user.file("late.yaml", "timeout: 300ms\ntasks: [{id: a, run: exec sleep 60}]\n");
    user.run(&format!("quorate run {late}")).exits(5).prints_stderr("late timed out");
    let typed = user.file("typed.yaml", "params: {n: {type: int, default: 1}}\nrun: 'true'\n");
    user.run(&format!("quorate run {typed} -p n=one")).exits(2).prints_stderr("-p n=3");
    user.run(&format!("quorate run {typed} -p m=1")).exits(2).prints_stderr("no parameter `m`");
    user.run(&format!("quorate run {typed} -- n=4")).exits(0);
    assert_eq!(user.leftovers(), Vec::<PathBuf>::new());
}

#[test]
fn ctrl_c_cancels_a_local_run() {
    let user = User::new();
    let flag = user.home.path().join("begun");
    let text = format!("tasks: [{{id: a, run: 'touch {}; exec sleep 60'}}]\n", flag.display());
    let long = user.file("long.yaml", &text);
    let running = user.spawn(&format!("quorate run {long}"));
    until("the task starts", || flag.exists().then_some(()));
    running.signal("INT");
    running.ends().exits(4).prints_stderr("cancelled");
    assert_eq!(user.leftovers(), Vec::<PathBuf>::new());
}

#[test]
fn reads_a_workflow_from_standard_input() {
    let user = User::new();
    user.run_with_stdin("quorate validate -", "run: echo hi\n").exits(0).prints("1 task");
}

#[test]
fn env_is_untyped_text_and_loop_items_keep_the_type_of_their_source() {
    let user = User::new();
    let text = r#"
params: {ten: {type: string, default: "10"}}
vars: {ten: "10"}
env: {TEN: "${{ SOURCE.ten }}"}
tasks:
  - {id: a, for_each: ["${{ SOURCE.ten }}"], env: {V: "${{ NAME < '9' }}"}, run: echo "is $V"}
"#;
    let run = |source, name| {
        let file = user.file("text.yaml", &text.replace("SOURCE", source).replace("NAME", name));
        user.run(&format!("quorate run {file}"))
    };
    run("params", "item").exits(0).prints("is true");
    for (source, name) in [("vars", "item"), ("vars", "env['TEN']"), ("params", "env['TEN']")] {
        run(source, name).exits(1).prints_stderr("ordered as numbers or as text");
    }
}
