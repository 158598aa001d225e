//! End-to-end tests of the CLI: the built binary, its stdout, its stderr and its exit code.

#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

mod access;
mod alert_language;
mod alerts;
mod artifacts;
mod backup;
mod boundaries;
mod bulk;
mod caps;
mod control;
mod date_rules;
mod dates;
mod deploy;
mod documents;
mod dolphin;
mod dropped_files;
mod encryption;
mod examples;
mod exit_codes;
mod fair_shares;
mod files;
mod hostile;
mod https;
mod import;
mod import_language;
mod interface;
mod isolated_tools;
mod isolation;
mod late_results;
mod ldap;
mod limits;
mod local;
mod meaning;
mod monitoring;
mod names;
mod namespaces;
mod old_kernel;
mod on_call;
mod operating;
mod output;
mod overlap;
mod priority;
mod project;
mod reasons;
mod repair;
mod schedules;
mod scripts;
mod settings;
mod stopping;
mod systemd;
mod teams;
mod transcript;
mod users;
mod workers;
mod workflows;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use gate::Gate;
use quorate_test_support::{book, gate, site, user};
use user::{Running, Server, User, until};

quorate_test_support::overlap_tests!();

/// Compares with a file in `tests/cli`. `UPDATE_GOLDENFILES=1` writes it; read the diff.
#[track_caller]
fn assert_golden(name: &str, text: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cli").join(name);
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        fs::write(&path, text).unwrap();
    }
    let golden = fs::read_to_string(&path).unwrap();
    let differs = golden.lines().zip(text.lines()).find(|(old, new)| old != new);
    assert!(golden == text, "{name} differs: {differs:#?}");
}

/// The commands whose help is in `help.golden`.
const VERBS: [&str; 59] = [
    "demo",
    "run",
    "server",
    "worker",
    "submit",
    "apply",
    "restore",
    "delete",
    "validate",
    "init",
    "fmt",
    "diff",
    "graph",
    "schema",
    "ls",
    "get",
    "describe",
    "why",
    "logs",
    "artifacts ls",
    "artifacts get",
    "cancel",
    "pause",
    "resume",
    "retry",
    "schedule",
    "backfill",
    "decide",
    "skip",
    "kill",
    "mark-success",
    "approve",
    "reject",
    "wait",
    "variable",
    "environment",
    "environment set",
    "secret",
    "token",
    "audit",
    "channel",
    "cluster",
    "snapshot save",
    "snapshot inspect",
    "snapshot restore",
    "recover",
    "events",
    "api",
    "log",
    "at",
    "top",
    "config",
    "config set",
    "login",
    "doctor",
    "version",
    "completion",
    "man",
    "help",
];

#[test]
fn help_matches_the_golden_file() {
    let user = User::new();
    let mut all = format!("$ quorate help\n{}\n", user.run("quorate help").exits(0).out);
    for verb in VERBS {
        let line = format!("quorate {verb} --help");
        let help = user.run(&line).exits(0).out;
        // The top-level help already has the global options.
        let (own, rest) = help.split_once("\nGlobal options:").unwrap();
        let (_, examples) = rest.split_once("\nExamples:").unwrap();
        all.push_str(&format!("$ {line}\n{own}\nExamples:{examples}\n"));
    }
    assert_golden("help.golden", &all);
    user.run("quorate help worker drain").exits(0).prints("--reason");
    user.run("quorate help cluster leader").exits(0).prints("transfer");
    user.run("quorate help exit-codes").exits(0).prints("  3  the run failed\n");
    user.run("quorate help env").exits(0).prints("QUORATE_ADDR");
    user.run("quorate help file").exits(0).prints("\n  trigger_rule ");
    user.run("quorate help config").exits(0).prints("election_timeout = ");
    user.run("quorate help expressions").exits(0).prints("\n  params.NAME ");
    user.run("quorate help operations").exits(0).prints("LOST QUORUM");
    user.run("quorate help nonsense")
        .exits(2)
        .prints_stderr("list commands and topics with `quorate help`");
    user.run("quorate version").exits(0).prints(env!("CARGO_PKG_VERSION"));
    user.run("quorate completion bash").exits(0).prints("QUORATE_COMPLETE");
    let pages = user.home.path().join("man1");
    user.run(&format!("quorate man {}", pages.display())).exits(0);
    let page = fs::read_to_string(pages.join("quorate-submit.1")).unwrap();
    assert!(page.contains(".SH SYNOPSIS"), "{page}");
}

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
fn checks_files_without_a_server() {
    let user = User::new();
    user.run("quorate validate examples").exits(0).prints("✓ examples/hello.quorate.yaml: hello");
    user.run("quorate validate nowhere.yaml").exits(1).prints_stderr("could not read nowhere.yaml");

    let bad = "tests/cli/bad.yaml";
    let text = user.run(&format!("quorate validate {bad}")).exits(1);
    assert_golden("validate.golden", &text.out);
    let json = user.run(&format!("quorate validate {bad} -o json")).exits(1);
    let report: serde_json::Value = serde_json::from_str(&json.out).unwrap();
    assert_eq!(report["items"][0]["valid"], false);
    assert_eq!(report["items"][0]["diagnostics"][0]["severity"], "error");
    user.run(&format!("quorate validate {bad} -o github"))
        .exits(1)
        .prints("::error file=tests/cli/bad.yaml,line=");
    let sarif = user.run(&format!("quorate validate {bad} examples -o sarif")).exits(1);
    let sarif: serde_json::Value = serde_json::from_str(&sarif.out).unwrap();
    let results = sarif["runs"][0]["results"].as_array().unwrap();
    assert_eq!(results.len(), 4, "{results:#?}");
    assert_eq!(results[0]["ruleId"], "unknown_key");
    let region = &results[0]["locations"][0]["physicalLocation"]["region"];
    assert_eq!((&region["startLine"], &region["startColumn"]), (&4.into(), &5.into()));
    assert_eq!(results[3]["relatedLocations"][0]["message"]["text"], "first defined here");
    user.run(&format!("quorate run {bad}")).exits(1).prints_stderr("bad.yaml:");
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
    let _gate = Gate::light();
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
    let _gate = Gate::light();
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
    let _gate = Gate::light();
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
fn variables_and_environments_reach_tasks() {
    let _gate = Gate::light();
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let text = "\
name: where
params: {where: dev}
environment: ${{ params.where }}
tasks: [{id: a, run: 'echo $HOST'}]
";
    let file = user.file("where.yaml", text);
    user.run("quorate variable set zone eu").exits(0);
    user.run("quorate variable set days [1,2] --json").exits(0);
    user.run("quorate variable get zone").exits(0).prints("eu\n");
    user.run("quorate variable ls").exits(0).prints("days      [1,2]  v1");
    user.run("quorate environment set prod HOST=db1.${{vars.zone}} OLD=1").exits(0);
    user.run("quorate environment set prod NEW=2 --unset OLD").exits(0);
    user.run("quorate environment get prod").exits(0).prints("HOST=db1.${{vars.zone}}\nNEW=2\n");
    user.run(&format!("quorate submit {file} -p where=prod --wait")).exits(0);
    user.run("quorate logs @last").exits(0).prints("db1.eu\n");
    user.run(&format!("quorate submit {file} --wait")).exits(3);
    user.run("quorate ls tasks @last").exits(0).prints("quorate environment set dev NAME=VALUE");
    user.run("quorate environment rm prod").exits(0);
    user.run("quorate environment get prod").exits(6);
}

#[test]
fn the_exit_code_reflects_the_run_result() {
    let _gate = Gate::light();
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
    let _gate = Gate::light();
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
fn submits_waits_for_and_inspects_a_run() {
    let _gate = Gate::light();
    let mut user = User::new();
    let server = Server::start(&mut user);
    let run = user
        .run(
            "quorate submit examples/etl.quorate.yaml --wait -l team=x -p \
            minimum=@tests/cli/minimum",
        )
        .exits(0)
        .prints_stderr("✓ load")
        .word();
    user.run("quorate ls").exits(0).prints(&run).prints("5/5");
    user.run("quorate ps -q -l team=x").exits(0).prints(&run);
    user.run("quorate ls -o name --state succeeded").exits(0).prints(&format!("run/{run}\n"));
    user.run("quorate ls --state failed --no-headers").exits(0).prints("");
    user.run("quorate list workflows").exits(0).prints("Revenue by country");
    user.run("quorate ls workers").exits(0).prints("disk=ssd");
    user.run("quorate ls tasks @last").exits(0).prints("transform");
    user.run("quorate describe").exits(0).prints("total=184.50").prints("revenue.csv");
    user.run(&format!("quorate status run/{run}")).exits(0).prints("minimum=50");
    user.run("quorate logs @last load").exits(0).prints("United States,1,64.50\n");
    user.run("quorate logs @last -f --tail 1").exits(0).prints("check | orders: 184.50");
    user.run("quorate wait @last").exits(0).prints("succeeded");
    user.run("quorate get workflow/etl -o wide").exits(0).prints("team=sales");
    user.run("quorate get worker/dev").exits(0).prints("live");
    user.run("quorate version --server").exits(0).prints("server");
    user.run("quorate cluster status").exits(0).prints("leader");
    user.run("quorate cluster members -q").exits(0).prints("1\n");
    user.run("quorate cluster leader").exits(0).prints("1\n");

    let body = user.run(&format!("quorate get run/{run} -o json")).exits(0).out;
    let body: serde_json::Value = serde_json::from_str(&body).unwrap();
    assert_eq!(body["outputs"]["total"], "184.50");
    user.run("quorate apply -f examples/dates.quorate.yaml").exits(0);
    user.run("quorate describe workflow/dates")
        .exits(0)
        .prints("Europe/Paris")
        .prints(
            "day: date; min 2020-01-01; default ${{ run.logical_time | date }}; The day to load.",
        )
        .prints("region: string; one of eu, us; default eu")
        .prints("report: run, after partitions");
    user.run("quorate submit dates --logical-time 2028-02-29 -w").exits(0);
    user.run("quorate describe").exits(0).prints("Logical date  2028-02-28 23:00:00 UTC");
    drop(server);
    user.run("quorate ls").exits(9);
}

#[test]
fn server_errors_have_exit_codes_and_hints() {
    let _gate = Gate::light();
    let mut user = User::new();
    let _server = Server::start(&mut user);
    user.run("quorate describe")
        .exits(6)
        .prints_stderr("you have not started a run on this cluster");
    let apply = "quorate apply -f examples/hello.quorate.yaml";
    user.run(apply).exits(0).prints("hello     v1       yes");
    user.run(apply).exits(0).prints("hello     v1       no");
    user.run("quorate submit nothing").exits(6).prints_stderr("quorate ls workflows");
    user.run("quorate trigger hello --wait").exits(0);
    user.run("quorate stop @last").exits(7).prints_stderr("has already finished");
    user.run("quorate get run/ffff").exits(6).prints_stderr("quorate ls");
    user.run("quorate logs @last nobody").exits(6).prints_stderr("quorate ls tasks");
    user.run("quorate cluster remove 7").exits(2).prints_stderr("--yes");
    user.run("quorate cluster remove 7 --yes").exits(6).prints_stderr("quorate cluster members");
    user.run("quorate submit hello --version 9").exits(6).prints_stderr("version 9");
    let again = "quorate submit hello -q --idempotency-key once";
    let first = user.run(again).exits(0).word();
    assert_eq!(user.run(again).exits(0).word(), first);
}

#[test]
fn ctrl_c_detaches_and_wait_reattaches() {
    let _gate = Gate::light();
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let flag = user.home.path().join("begun");
    let text =
        format!("name: long\ntasks: [{{id: a, run: 'touch {}; exec sleep 60'}}]\n", flag.display());
    let long = user.file("long.yaml", &text);
    let waiting = user.spawn(&format!("quorate submit {long} --wait"));
    until("the task starts", || flag.exists().then_some(()));
    waiting.signal("INT");
    waiting.ends().exits(130).prints_stderr("reattach with `quorate wait");
    user.run("quorate wait @last --timeout 100ms")
        .exits(5)
        .prints_stderr("timed out waiting for run");
    user.run("quorate cancel @last --reason enough").exits(0);
    user.run("quorate wait @last").exits(4);
    user.run("quorate describe @last").exits(0).prints("Reason        enough");
}

#[test]
fn reads_a_workflow_from_standard_input() {
    let user = User::new();
    user.run_with_stdin("quorate validate -", "run: echo hi\n").exits(0).prints("1 task");
}

#[test]
fn demo_passes_and_cleans_up() {
    let _gate = Gate::alone();
    let user = User::new();
    let demo = user.run("quorate demo").exits(0);
    let demo = demo
        .prints_stderr("Uploaded 13 scripts")
        .prints_stderr("kill -9 ")
        .prints_stderr("ms after the kill")
        .prints_stderr("crates succeeded");
    let demo = demo.prints("# Crates").prints("✓ all 16 tasks succeeded");
    assert!(!demo.out.contains('✗'), "{demo:#?}");
    assert_eq!(user.leftovers(), Vec::<PathBuf>::new());
}

#[test]
fn demo_can_leave_its_servers_running_and_explains_how_to_stop_them() {
    let _gate = Gate::alone();
    let mut user = User::new();
    let demo = user.run("quorate demo --keep").exits(0).err;
    let line = |begin: &str| demo.lines().find_map(|line| line.trim().strip_prefix(begin));
    user.address = line("export QUORATE_ADDR=").unwrap().to_owned();
    user.run("quorate cluster status").exits(0).prints("leader");
    let stop = format!("kill -INT {}", line("kill -INT ").unwrap());
    let stopped = Running::of(Command::new("sh").args(["-c", &stop])).ends().exits(0);
    assert_eq!(stopped.err, "");
    assert_eq!(user.leftovers(), Vec::<PathBuf>::new());
}
