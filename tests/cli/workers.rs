//! Workers that join, leave, drain and are lost.

use std::process::Command;

use quorate_test_support::skip::{missing, skip, skipped};

use crate::monitoring::metrics;
use crate::user::{Running, Server, User, until};

/// Starts a second worker named `hand`, the only one with the label `gpu`.
fn begin_worker(user: &User, server: &Server) -> Running {
    let folder = user.home.path().join("worker");
    let line = format!(
        "quorate worker --server {} --name hand --slots 2 --label gpu=yes --data {}",
        server.url,
        folder.display()
    );
    user.spawn(&line)
}

#[test]
fn a_worker_joins_and_leaves() {
    let mut user = User::new();
    let server = Server::start(&mut user);
    let worker = begin_worker(&user, &server);
    let state = |wanted: &str| {
        let workers = user.run("quorate ls workers --no-headers").exits(0).out;
        let hand = workers.lines().find(|line| line.starts_with("hand "))?.to_owned();
        hand.contains(wanted).then_some(())
    };
    until("the worker is live", || state("live"));
    let there = user.file("there.yaml", "tasks: [{id: a, runs_on: {gpu: yes}, run: echo here}]\n");
    user.run(&format!("quorate submit {there} --wait")).exits(0);
    worker.signal("TERM");
    worker.ends().exits(0);
    until("the worker is gone", || state("gone"));
}

#[test]
fn global_options_may_come_before_a_subcommand() {
    let mut user = User::new();
    let server = Server::start(&mut user);
    let worker = begin_worker(&user, &server);
    let listed = || user.run("quorate ls workers --no-headers").exits(0).out;
    until("the worker has joined", || listed().contains("hand ").then_some(()));
    assert!(!listed().contains("drain"));

    // This user knows the server only through a context, which has the name of a subcommand.
    let other = User::new();
    other.run(&format!("quorate config set ls {}", server.url)).exits(0);
    other.run("quorate worker --context unknown drain hand").exits(6).prints_stderr("unknown");
    other.run("quorate -y worker --context ls -vv drain hand").exits(0);
    assert!(listed().contains("drain"), "{}", listed());
    other.run("quorate backfill --context=ls ls -o json").exits(0).prints("[]");
    other.run("quorate worker --context ls --slots 2 drain hand").exits(2);
    worker.signal("TERM");
    worker.ends().exits(0);
}

/// Fetches a task of the last run as JSON.
fn task(user: &User, id: &str) -> serde_json::Value {
    let got = user.run(&format!("quorate get task/@last/{id} -o json")).exits(0).out;
    serde_json::from_str(&got).unwrap()
}

#[test]
fn at_most_once_task_is_held_when_its_worker_is_lost() {
    let mut user = User::new();
    let server = Server::start_with(&mut user, &["--lease", "1s"]);
    let worker = begin_worker(&user, &server);
    let ledger = user.home.path().join("ledger");
    let text = format!(
        "tasks:\n  - id: pay\n    runs_on: {{gpu: yes}}\n    on_lost: hold\n    \
         disconnect_grace: 0s\n    run: echo paid >> {}; sleep 60\n  - {{id: book, needs: pay, run: 'true'}}\n",
        ledger.display()
    );
    let file = user.file("pay.yaml", &text);
    user.run(&format!("quorate submit {file}")).exits(0);
    until("the task starts", || ledger.exists().then_some(()));
    user.run("quorate decide @last pay retry").exits(7);
    worker.signal("KILL");
    until("the task is held", || (task(&user, "pay")["held"] == true).then_some(()));
    user.run("quorate ls tasks @last")
        .exits(0)
        .prints("lost")
        .prints("waiting for a manual decision");
    user.run("quorate get run/@last").exits(0).prints("running");
    user.run("quorate decide @last pay failed --output-value paid=7").exits(2);
    user.run("quorate decide @last none failed").exits(6);
    user.run("quorate decide @last pay succeeded -m booked --output-value paid=7").exits(0);
    user.run("quorate wait @last").exits(0);
    let pay = task(&user, "pay");
    assert_eq!(pay["decision"]["comment"], "booked");
    assert_eq!(pay["outputs"]["paid"], "7");
    assert_eq!(std::fs::read_to_string(ledger).unwrap(), "paid\n");
}

#[test]
fn drained_worker_finishes_its_tasks_and_gets_no_more() {
    let mut user = User::new();
    let server = Server::start(&mut user);
    let worker = begin_worker(&user, &server);
    let (begun, end) = (user.home.path().join("begun"), user.home.path().join("end"));
    let text = format!(
        "tasks:\n  - id: long\n    runs_on: {{gpu: yes}}\n    \
         run: touch {}; until [ -e {} ]; do sleep 0.05; done\n",
        begun.display(),
        end.display()
    );
    let long = user.file("long.yaml", &text);
    let short = user.file("short.yaml", "tasks: [{id: a, runs_on: {gpu: yes}, run: echo here}]\n");
    user.run(&format!("quorate submit {long}")).exits(0);
    until("the task starts", || begun.exists().then_some(()));
    user.run("quorate worker drain hand --reason disk")
        .exits(0)
        .prints_stderr("1 task still running");
    user.run("quorate ls workers").exits(0).prints("draining");
    user.run("quorate describe worker/hand").exits(0).prints("drained: disk");
    user.run(&format!("quorate submit {short}")).exits(0);
    until("the short task waits", || (task(&user, "a")["state"] == "queued").then_some(()));
    user.run("quorate ls queue").exits(0).prints("an eligible worker; all matching workers are");
    std::fs::write(end, "").unwrap();
    until("the worker is drained", || {
        user.run("quorate ls workers").exits(0).out.contains("drained").then_some(())
    });
    assert_eq!(task(&user, "a")["state"], "queued");
    user.run("quorate worker drain nobody").exits(6);
    user.run("quorate worker eligible hand").exits(0);
    user.run("quorate wait @last").exits(0);
    worker.signal("INT");
    worker.ends().exits(0);
}

#[test]
fn task_assigned_to_a_stopping_worker_is_reassigned_immediately() {
    let mut user = User::new();
    let server = Server::start(&mut user);
    let worker = begin_worker(&user, &server);
    let (begun, end) = (user.home.path().join("begun"), user.home.path().join("end"));
    let text = format!(
        "tasks:\n  - id: long\n    runs_on: {{gpu: yes}}\n    \
         run: touch {}; until [ -e {} ]; do sleep 0.05; done\n",
        begun.display(),
        end.display()
    );
    let long = user.file("long.yaml", &text);
    user.run(&format!("quorate submit {long}")).exits(0);
    until("the task starts", || begun.exists().then_some(()));
    worker.signal("INT");
    // Tasks keep arriving. One that is assigned while the shutdown notice is in flight must not
    // count as lost.
    let many = "tasks:\n".to_owned()
        + &(0..40).map(|at| format!("  - {{id: t{at}, run: 'true'}}\n")).collect::<String>();
    let many = user.file("many.yaml", &many);
    user.run(&format!("quorate submit {many} --wait")).exits(0);
    let got = user.run("quorate ls tasks @last -o json").exits(0).out;
    let page: serde_json::Value = serde_json::from_str(&got).unwrap();
    assert!(page["items"].as_array().unwrap().iter().all(|task| task["losses"] == 0), "{page}");
    until("the shutdown is recorded", || {
        let all = user.run("quorate ls workers -o wide").exits(0).out;
        all.contains("shutting down").then_some(())
    });
    std::fs::write(end, "").unwrap();
    worker.ends().exits(0);
    user.run("quorate ls workers").exits(0).prints("gone");
}

/// Finds libfaketime, which skews a process's clock.
fn faketime() -> Option<std::path::PathBuf> {
    let folders = std::fs::read_dir("/usr/lib").into_iter().flatten();
    let paths = folders.filter_map(|dir| Some(dir.ok()?.path().join("faketime/libfaketime.so.1")));
    paths.into_iter().find(|path| path.is_file()).or_else(|| missing("libfaketime"))
}

#[test]
fn a_worker_whose_clock_is_off_by_two_percent_is_quarantined_and_a_good_one_is_not() {
    let Some(library) = faketime() else { return skipped() };
    let mut user = User::new();
    let server = Server::start(&mut user);
    let folder = user.home.path().join("worker");
    let line = format!("quorate worker --server {} --name fast --data", server.url);
    let mut command = user.command(&line);
    command.arg(folder).env("LD_PRELOAD", library).env("FAKETIME", "+0 x1.02");
    let worker = Running::of(&mut command);
    let state = |name: &str| {
        let workers = user.run("quorate ls workers --no-headers").exits(0).out;
        workers.lines().find(|line| line.starts_with(&format!("{name} "))).map(str::to_owned)
    };
    until("the worker is quarantined", || {
        state("fast").filter(|line| line.contains("quarantined"))
    });
    user.run("quorate describe worker/fast").exits(0).prints("clock drift of +");
    assert!(state("dev").is_some_and(|line| line.contains("live")), "the embedded worker is live");
    user.run("quorate worker eligible fast").exits(0).prints_stderr("is still ineligible");
    worker.signal("INT");
    worker.ends().exits(0);
}

/// Without PID namespaces, a worker falls back to weaker containment and reports which.
#[test]
fn a_worker_without_namespaces_reports_its_containment() {
    let mut user = User::new();
    let none = "echo 0 > /proc/sys/user/max_pid_namespaces";
    let within = |script: &str| {
        let mut command = Command::new("unshare");
        command.args(["-Ur", "sh", "-c", script]);
        command
    };
    if !within(none).output().is_ok_and(|done| done.status.success()) {
        return skip("PID namespaces cannot be disabled on this machine");
    }
    let mut command = within(&format!("{none}; exec \"$0\" \"$@\""));
    command.args([env!("CARGO_BIN_EXE_quorate"), "server", "--dev", "--listen", "127.0.0.1:0"]);
    command.args(["--name", "dev", "--data"]).arg(user.home.path().join("data"));
    let server = Server::of(&mut user, &mut command);
    let listing = until("the worker registers", || {
        let listing = user.run("quorate ls workers -o json").exits(0).out;
        listing.contains("containment").then_some(listing)
    });
    let containment =
        ["cgroup", "pgroup"].into_iter().find(|word| listing.contains(&format!("\"{word}\"")));
    let containment = containment.expect(&listing);
    user.run("quorate get worker/dev").exits(0).prints(containment);
    let counted = format!("quorate_worker_containment{{containment=\"{containment}\"}} 1");
    until("the worker is counted", || metrics(&server).contains(&counted).then_some(()));
    user.run("quorate submit examples/hello.quorate.yaml --wait").exits(0);
}
