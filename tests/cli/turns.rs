//! The runs that Quorate starts take turns, judged by the lines that their tasks write.

use std::collections::BTreeSet;
use std::fs;

use quorate_test_support::site::{Site, ok};

use crate::user::{Server, User, until};

/// A task that notes its start and its end, and runs until the file `LEDGER.go` exists.
const NOTES: &str = "run: 'echo in >> LEDGER; until [ -e LEDGER.go ]; do sleep 0.1; done; sleep 0.3; echo out >> LEDGER'";

fn apply(user: &User, name: &str, text: &str, ledger: &str) {
    let file = user.file(&format!("{name}.quorate.yaml"), &text.replace("LEDGER", ledger));
    user.run(&format!("quorate apply {file}")).exits(0);
}

/// Waits for a number of lines, and joins them.
fn notes(ledger: &str, count: usize) -> String {
    until("the tasks have written", || {
        let text = fs::read_to_string(ledger).unwrap();
        (text.lines().count() >= count).then(|| text.trim().replace('\n', " "))
    })
}

fn queued(user: &User, workflow: &str, count: usize) -> Vec<String> {
    until("the runs are queued", || {
        let listed = user.run(&format!("quorate ls -q --workflow {workflow} --state queued"));
        let runs: Vec<_> = listed.exits(0).out.lines().map(str::to_owned).collect();
        (runs.len() >= count).then_some(runs)
    })
}

#[test]
fn upstream_backfill_runs_its_reader_one_date_at_a_time() {
    let mut user = User::new();
    let (_server, ledger) = (Server::start(&mut user), user.file("ledger", ""));
    apply(&user, "feed", "schedule: 0 2 1 1 *\nrun: 'true'", &ledger);
    apply(&user, "refresh", &format!("triggers: {{workflow: feed}}\n{NOTES}"), &ledger);
    user.run("quorate backfill feed --from 2021-01-01 --to 2023-01-01 --wait").exits(0);
    let last = &queued(&user, "refresh", 2)[0];
    user.run(&format!("quorate why {last}"))
        .prints("waiting for its turn, after run")
        .prints("and 1 more; `concurrency` lets runs overlap");
    user.file("ledger.go", "");
    assert_eq!(notes(&ledger, 6), "in out in out in out");
}

#[test]
fn submitted_runs_and_a_parallel_backfill_overlap() {
    let mut user = User::new();
    let (_server, ledger) = (Server::start(&mut user), user.file("ledger", ""));
    apply(&user, "load", &format!("schedule: 0 2 1 1 *\n{NOTES}"), &ledger);
    user.run("quorate backfill load --from 2021-01-01 --to 2023-01-01 --parallel 2").exits(0);
    user.run("quorate submit load").exits(0);
    assert_eq!(notes(&ledger, 3), "in in in");
}

#[test]
fn growing_queue_raises_one_alert() {
    let (mut user, hook) = (User::new(), Site::start(|_| ok("")));
    let _server = Server::start_with(&mut user, &["--http-allow", "127.0.0.1/32"]);
    let ledger = user.file("ledger", "");
    user.run(&format!("quorate channel set ops webhook url={}", hook.url("/"))).exits(0);
    apply(&user, "slow", &format!("schedule: {{every: 1s}}\n{NOTES}"), &ledger);
    let count = |event: &str| {
        let bodies = hook.requests().into_iter();
        bodies.map(|it| it.body.matches(&format!(r#""event":"{event}""#)).count()).sum::<usize>()
    };
    until("the alert arrives", || (count("condition") > 0).then_some(()));
    user.run("quorate cluster health")
        .prints_stderr("runs of workflow slow queue up for their turn");
    assert_eq!(notes(&ledger, 1), "in");
    user.run("quorate pause workflow/slow").exits(0);
    until("the end arrives", || (count("condition_ended") > 0).then_some(()));
    assert_eq!(count("condition"), 1);
}

#[test]
fn catch_up_leaves_out_the_dates_that_a_backfill_has_done() {
    let mut user = User::new();
    let (_server, ledger) = (Server::start(&mut user), user.file("ledger", ""));
    let text = "schedule: {every: 1s}\ncatchup: all\nrun: echo ${{ run.logical_time }} >> LEDGER";
    apply(&user, "tick", text, &ledger);
    user.run("quorate pause workflow/tick").exits(0);
    let backlog = || user.run("quorate resume workflow/tick --dry-run").exits(0).err;
    until("three times are missed", || backlog().contains(": 3 to start").then_some(()));
    let missing = user.run("quorate dates tick --state missing -q").exits(0).out;
    let date = missing.lines().nth(1).unwrap();
    user.run(&format!("quorate backfill tick --at {date}")).exits(0);
    user.run("quorate resume workflow/tick").exits(0);
    let written = notes(&ledger, 8);
    let dates: BTreeSet<_> = written.split(' ').collect();
    assert_eq!(dates.len(), written.split(' ').count(), "{written}");
}

#[test]
fn restored_cluster_asks_before_it_catches_up() {
    let mut user = User::new();
    let (server, ledger) = (Server::start(&mut user), user.file("ledger", ""));
    apply(&user, "tick", "schedule: {every: 1s}\ncatchup: all\nrun: echo x >> LEDGER", &ledger);
    let home = user.home.path().display().to_string();
    user.run(&format!("quorate snapshot save {home}/backup")).exits(0);
    notes(&ledger, 2);
    drop(server);
    fs::rename(format!("{home}/data"), format!("{home}/old")).unwrap();
    user.run(&format!("quorate snapshot restore {home}/backup --data {home}/data")).exits(0);
    let _server = Server::start(&mut user);
    let asked = user.run("quorate resume --restored").exits(2).prints_stderr("to start");
    asked.prints_stderr("the old cluster may have run these dates");
    user.run("quorate ls workflows").exits(0).prints("paused");
    user.run("quorate resume --restored --yes").exits(0);
}

#[test]
fn loop_that_must_keep_its_results_stops_if_they_have_moved() {
    let mut user = User::new();
    let (_server, ledger) = (Server::start(&mut user), user.file("ledger", ""));
    let text = "on_failure: continue\ntasks:
- {id: busy, run: 'sleep 600'}
- id: each
  for_each: ${{ vars.list | from_json }}
  env: {ITEM: '${{ item }}'}
  run: test $ITEM != us && echo $ITEM >> LEDGER";
    user.run(r#"quorate variable set list ["eu","us"]"#).exits(0);
    apply(&user, "shops", text, &ledger);
    let run = user.run("quorate submit shops -q").exits(0).word();
    let shown = || user.run(&format!("quorate get task/{run}/each")).out;
    until("the loop fails", || shown().contains("failed").then_some(()));
    user.run(r#"quorate variable set list ["af","eu","us"]"#).exits(0);
    user.run(&format!("quorate retry {run} each")).exits(0);
    until("the loop stops", || shown().contains("have moved").then_some(()));
    assert_eq!(notes(&ledger, 1), "eu");
}
