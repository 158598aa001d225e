//! A success means that the work was done, judged by the files that tasks leave.

use std::fs;
use std::io::Write as _;
use std::time::Duration;

use serde_json::Value;

use crate::user::{Server, User, until};

fn start() -> (User, Server, String) {
    let mut user = User::new();
    let (server, ledger) = (Server::start(&mut user), user.file("ledger", ""));
    (user, server, ledger)
}

fn lines(ledger: &str) -> Vec<String> {
    let mut lines: Vec<_> =
        fs::read_to_string(ledger).unwrap().lines().map(str::to_owned).collect();
    lines.sort();
    lines
}

/// Lists the tasks of the last run as `id=state`.
fn states(user: &User) -> String {
    let run = user.run("quorate ls -q").exits(0).word();
    let page: Value =
        user.run(&format!("quorate api /v1/runs/{run}/tasks")).exits(0).out.parse().unwrap();
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let tasks = page["items"].as_array().unwrap().iter();
    let all: Vec<_> =
        tasks.map(|it| format!("{}={}", text(&it["id"]), text(&it["state"]))).collect();
    all.join(" ")
}

#[test]
fn script_whose_jobs_are_killed_fails_without_a_retry() {
    let (user, _server, ledger) = start();
    let workflow = r#"
defaults: {retry: {limit: 2, delay: 0s}}
tasks:
  - {id: job, run: "echo job >> LEDGER; nohup tail -f /dev/null &"}
  - {id: item, for_each: [1], run: "echo item >> LEDGER; (sleep 600; true) &"}
  - {id: helper, allow_background: true, run: "tail -f /dev/null &"}
  - {id: helpers, allow_background: true, for_each: [1], run: "tail -f /dev/null &"}
  - {id: skips, exit_codes: {skip: 9}, run: "tail -f /dev/null & exit 9"}
  - {id: beat, run: "(while true; do sleep 600; done) & sleep 0.5; kill $!"}
  - {id: logged, run: "exec > >(tee /dev/null) 2>&1; sleep 600 &"}
  - {id: daemon, run: "setsid sh -c 'sleep 600; true' &"}
  - {id: warm, shell: python, preload: [json], run: "import subprocess; subprocess.Popen(['tail', '-f', '/dev/null'])"}
  - id: warm_daemon
    shell: python
    preload: [json]
    run: import subprocess; subprocess.Popen(['tail', '-f', '/dev/null'], start_new_session=True)
"#;
    let file = user.file("w.yaml", &workflow.replace("LEDGER", &ledger));
    user.run(&format!("quorate submit {file} --wait")).exits(3);
    assert_eq!(
        states(&user),
        "job=failed item=failed helper=succeeded helpers=succeeded skips=failed beat=succeeded \
         logged=succeeded daemon=succeeded warm=failed warm_daemon=succeeded"
    );
    assert_eq!(lines(&ledger), ["item", "job"]);
    user.run("quorate describe run/@last").exits(0).prints("allow_background");
}

#[test]
fn changes_to_a_sqlite_file_must_be_kept() {
    let (user, _server, ledger) = start();
    let workflow = r#"
tasks:
  - {id: lost, sql: {connection: "sqlite:a.db", query: WRITE}}
  - {id: single, sql: {connection: "sqlite:a.db", query: create table t (n)}}
  - {id: kept, sql: {connection: "sqlite:a.db", query: WRITE}, artifacts: [a.db]}
  - {id: other, sql: {connection: "sqlite:a.db", query: WRITE}, artifacts: [b.db]}
  - {id: matched, sql: {connection: "sqlite:a.db", query: WRITE}, artifacts: ["*.db"]}
  - {id: absolute, sql: {connection: "sqlite:LEDGER.db", query: WRITE}}
  - {id: memory, sql: {connection: "sqlite::memory:", query: WRITE}}
  - {id: attached, sql: {connection: "sqlite::memory:", query: "attach 'LEDGER.att' as a; create table a.t (n)"}}
  - {id: reached, needs: attached, sql: {connection: "sqlite:LEDGER.att", query: select n from t}}
  - {id: read, sql: {connection: "sqlite:a.db", query: create temp table t (n); select * from t}}
  - {id: export, sql: {connection: "sqlite:a.db", transaction: false, query: "WRITE; vacuum into 'LEDGER.copy'"}}
  - {id: backup, sql: {connection: "sqlite:LEDGER.copy", query: "vacuum into 'b.db'"}, needs: export}
  - id: archive
    needs: absolute
    sql: {connection: "sqlite:LEDGER.db", query: "attach 'a.db' as a; create table a.t as select * from t; delete from main.t"}
  - {id: intact, needs: archive, trigger_rule: all_done, sql: {connection: "sqlite:LEDGER.db", query: select n from t, expect: response.count == 1}}
"#;
    let workflow = workflow.replace("WRITE", "create table t (n); insert into t values (1)");
    let file = user.file("w.yaml", &workflow.replace("LEDGER", &ledger));
    user.run(&format!("quorate submit {file} --wait")).exits(3);
    assert_eq!(
        states(&user),
        "lost=failed single=failed kept=succeeded other=failed matched=succeeded \
         absolute=succeeded memory=succeeded attached=succeeded reached=succeeded \
         read=succeeded export=succeeded backup=failed archive=failed intact=succeeded"
    );
    for task in ["lost", "other"] {
        let log = user.run(&format!("quorate logs @last {task}"));
        log.exits(0).prints("the changes to the SQLite file a.db are");
    }
}

#[test]
fn file_sensor_waits_for_the_writer() {
    let (user, _server, ledger) = start();
    let arrival = user.file("rows.csv", "");
    let workflow = format!(
        "tasks:\n- {{id: arrived, wait: {{file: {arrival}, poll: 1s}}}}\n\
         - {{id: count, needs: arrived, run: 'wc -l < {arrival} > {ledger}'}}"
    );
    user.run(&format!("quorate submit {}", user.file("w.yaml", &workflow))).exits(0);
    let mut writer = fs::File::options().append(true).open(&arrival).unwrap();
    for row in 0..20 {
        writeln!(writer, "{row}").unwrap();
        std::thread::sleep(Duration::from_millis(200));
    }
    user.run("quorate wait @last").exits(0);
    assert_eq!(lines(&ledger), ["20"]);
}

#[test]
fn only_a_second_cancel_of_the_run_stops_its_teardowns() {
    let workflow = r#"
schedule: "0 2 * * *"
on_failure: stop
tasks:
  - {id: create, run: "true"}
  - {id: work, needs: create, run: exit 1}
  - id: drop
    needs: work
    teardown_of: create
    run: echo began >> LEDGER; until [ -e LEDGER.go ]; do sleep 0.1; done; echo ended >> LEDGER
"#;
    let bulk = "bulk cancel --workflow w --yes";
    let cases: [(&[&str], &[&str]); 4] = [
        (&["cancel @last @last"], &["began", "ended"]),
        (&["cancel @last", bulk, bulk], &["began", "ended"]),
        (&["backfill cancel ID"], &["began", "ended"]),
        (&["cancel @last", "cancel @last"], &["began"]),
    ];
    for (commands, expected) in cases {
        let (user, _server, ledger) = start();
        let file = user.file("w.yaml", &workflow.replace("LEDGER", &ledger));
        user.run(&format!("quorate apply {file}")).exits(0);
        let id = user.run("quorate backfill w --at 2026-03-01T02:00").exits(0).word();
        until("the teardown runs", || lines(&ledger).pop());
        let run = user.run("quorate ls -q").exits(0).word();
        for command in commands {
            let command = command.replace("ID", &id).replace("@last", &run);
            user.run(&format!("quorate {command}")).exits(0);
        }
        // A stop needs a moment to arrive.
        std::thread::sleep(Duration::from_secs(1));
        user.file("ledger.go", "");
        user.run(&format!("quorate wait {run}")).exits(3);
        assert_eq!(lines(&ledger), expected, "{commands:?}");
    }
}

#[test]
fn resumed_sub_workflow_keeps_its_idempotency_keys() {
    let (user, _server, ledger) = start();
    let script = format!("echo $QUORATE_IDEMPOTENCY_KEY >> {ledger}; false");
    let child =
        user.file("child.yaml", &format!("tasks: [{{id: a, for_each: [1], run: {script}}}]"));
    user.run(&format!("quorate apply {child}")).exits(0);
    let call = "{id: ID, workflow: child, retry: {limit: 1, delay: 0s}}";
    let calls = ["one", "two"].map(|id| call.replace("ID", id)).join(", ");
    let parent = user.file("parent.yaml", &format!("tasks: [{calls}]"));
    user.run(&format!("quorate submit {parent} --wait")).exits(3);
    let keys = lines(&ledger);
    assert!(keys[0] == keys[1] && keys[1] != keys[2] && keys[2] == keys[3], "{keys:?}");
}
