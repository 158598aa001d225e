//! Stopping a server or worker: the drain timeout, and running as PID 1 of a container.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use quorate_test_support::skip::{skip, skipped};

use crate::user::{Running, User, until};

const QUORATE: &str = env!("CARGO_BIN_EXE_quorate");

/// The arguments of `unshare` that make a command PID 1, and kill it if the test fails.
const AS_PID_ONE: [&str; 4] = ["-Urp", "--fork", "--kill-child", "--mount-proc"];

/// A server or worker whose output goes to a file, because a keeper would hold a pipe open.
struct Daemon {
    running: Running,
    output: PathBuf,
}

impl Daemon {
    /// Starts `quorate ARGUMENTS` through `command`, in the user's home directory.
    fn start(user: &User, mut command: Command, arguments: &str) -> Self {
        let (file, output) = tempfile::NamedTempFile::new_in(&user.home).unwrap().keep().unwrap();
        command.args(arguments.split_whitespace()).current_dir(&user.home).stdin(Stdio::null());
        let child = command.stdout(file.try_clone().unwrap()).stderr(file).spawn().unwrap();
        Self { running: Running { child, streams: None }, output }
    }

    /// Starts a server whose lease is too long to expire on a busy machine.
    fn server(user: &mut User, command: Command, flags: &str) -> Self {
        let arguments = format!("server --no-tokens --listen 127.0.0.1:0 --lease 60s {flags}");
        let server = Self::start(user, command, &arguments);
        user.address = server.wait_for_line("listening on ");
        server
    }

    fn worker(user: &User, command: Command, flags: &str) -> Self {
        Self::start(user, command, &format!("worker --name outer {flags}"))
    }

    /// Waits for a complete line that contains `text`, and returns the rest of that line.
    fn wait_for_line(&self, text: &str) -> String {
        until(text, || {
            let output = fs::read_to_string(&self.output).ok()?;
            Some(output.split_once(text)?.1.split_once('\n')?.0.to_owned())
        })
    }

    /// Returns the pid that PID 1 has outside its namespace.
    fn pid_one(&self) -> u32 {
        until("unshare forks", || children(self.running.child.id()).first().copied())
    }

    #[track_caller]
    fn exits(mut self, code: i32) {
        let status = self.running.status();
        assert_eq!(status.code(), Some(code), "{}", fs::read_to_string(&self.output).unwrap());
    }
}

/// Lists a process's children, including zombies.
fn children(pid: u32) -> Vec<u32> {
    let listed = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap();
    listed.split_whitespace().map(|pid| pid.parse().unwrap()).collect()
}

fn kill(pid: u32, signal: &str) {
    let line = format!("kill -{signal} {pid}");
    assert!(Command::new("sh").args(["-c", &line]).status().unwrap().success());
}

/// Returns a command that runs `program` as PID 1, if this machine allows that.
fn as_pid_one(user: &User, program: &[&str]) -> Option<Command> {
    let tried = user.program("unshare").args(AS_PID_ONE).arg("true").output();
    if !tried.is_ok_and(|tried| tried.status.success()) {
        skip("this machine cannot create a PID namespace with its own /proc");
        return None;
    }
    let mut command = user.program("unshare");
    command.args(AS_PID_ONE).args(program);
    Some(command)
}

/// A run whose only task waits until it is released, and records what happens to it.
struct Task {
    run: String,
    events: PathBuf,
    release: PathBuf,
}

impl Task {
    fn submit(user: &User, name: &str) -> Self {
        let path = |suffix: &str| user.home.path().join(format!("{name}.{suffix}"));
        let (events, release) = (path("events"), path("release"));
        File::create(&events).unwrap();
        // The loop also ends when a failed test removes its directory.
        let script = "trap 'echo terminated >> $EVENTS; exit 1' TERM; echo started >> $EVENTS
            while [ -e $EVENTS ] && [ ! -e $RELEASE ]; do sleep 0.05 || true; done
            echo finished >> $EVENTS";
        let workflow = serde_json::json!({
            "name": name,
            "env": {"EVENTS": events, "RELEASE": release},
            "tasks": [{"id": "wait", "on_lost": "fail", "run": script}],
        });
        let file = user.file(&format!("{name}.yaml"), &workflow.to_string());
        Self { run: user.run(&format!("quorate submit {file}")).exits(0).word(), events, release }
    }

    fn start(user: &User, name: &str) -> Self {
        let task = Self::submit(user, name);
        until("the task starts", || (task.events() == "started\n").then_some(()));
        task
    }

    fn events(&self) -> String {
        fs::read_to_string(&self.events).unwrap()
    }

    fn release(&self) {
        File::create(&self.release).unwrap();
    }

    #[track_caller]
    fn succeeds_once(&self, user: &User) {
        user.run(&format!("quorate wait {}", self.run)).exits(0);
        assert_eq!(self.events(), "started\nfinished\n");
    }
}

#[test]
fn a_draining_server_finishes_its_tasks_and_accepts_runs_without_starting_them() {
    let mut user = User::new();
    let command = user.program(QUORATE);
    let server = Daemon::server(&mut user, command, "--drain-timeout 10m");
    let running = Task::start(&user, "running");
    server.running.signal("TERM");
    server.wait_for_line("draining");
    let queued = Task::submit(&user, "queued");
    queued.release();
    running.release();
    server.exits(0);
    assert_eq!((running.events(), queued.events()), ("started\nfinished\n".into(), String::new()));

    let command = user.program(QUORATE);
    let server = Daemon::server(&mut user, command, "");
    running.succeeds_once(&user);
    queued.succeeds_once(&user);
    server.running.signal("INT");
    server.exits(0);
}

#[test]
fn the_next_worker_adopts_a_task_that_outlasts_the_drain() {
    let mut user = User::new();
    let command = user.program(QUORATE);
    let _server = Daemon::server(&mut user, command, "--no-worker");
    let worker = Daemon::worker(&user, user.program(QUORATE), "--drain-timeout 100ms");
    let slow = Task::start(&user, "slow");
    worker.running.signal("TERM");
    worker.wait_for_line("the drain timed out");
    worker.exits(0);

    let worker = Daemon::worker(&user, user.program(QUORATE), "");
    worker.wait_for_line("attempt taken over");
    slow.release();
    slow.succeeds_once(&user);
    let later = Task::submit(&user, "later");
    later.release();
    later.succeeds_once(&user);
    worker.running.signal("INT");
    worker.exits(0);
}

#[test]
fn an_idle_server_keeps_serving_until_a_draining_worker_has_finished() {
    let mut user = User::new();
    let command = user.program(QUORATE);
    let server = Daemon::server(&mut user, command, "--no-worker --drain-timeout 10m");
    let worker = Daemon::worker(&user, user.program(QUORATE), "--drain-timeout 10m");
    let task = Task::start(&user, "last");
    worker.running.signal("TERM");
    until("the cluster knows that the worker drains", || {
        let described = user.run("quorate describe worker/outer").exits(0);
        described.out.contains("shutting down").then_some(())
    });
    server.running.signal("TERM");
    server.wait_for_line("serving until the draining workers have finished");
    user.run("quorate ls").exits(0).prints("running");
    task.release();
    server.exits(0);
    worker.exits(0);
    assert_eq!(task.events(), "started\nfinished\n");
}

#[test]
fn a_second_signal_ends_a_drain() {
    let mut user = User::new();
    let Some(command) = as_pid_one(&user, &[QUORATE]) else { return skipped() };
    let server = Daemon::server(&mut user, command, "--drain-timeout 1h");
    let task = Task::start(&user, "endless");
    kill(server.pid_one(), "TERM");
    server.wait_for_line("draining");
    kill(server.pid_one(), "TERM");
    server.exits(130);
    assert!(!task.events().contains("finished"));
}

#[test]
fn a_worker_rejects_a_drain_timeout_that_is_too_long() {
    let user = User::new();
    user.run("quorate worker --drain-timeout 8d").exits(2).prints_stderr("the maximum is 7d");
}

#[test]
fn pid_one_reaps_orphans_and_leaves_task_exit_codes_alone() {
    let mut user = User::new();
    let script = "(while [ ! -e orphan.release ]; do sleep 0.05; done) & exec \"$0\" \"$@\"";
    let Some(command) = as_pid_one(&user, &["sh", "-c", script, QUORATE]) else { return skipped() };
    let server = Daemon::server(&mut user, command, "--containment pgroup");
    let init = server.pid_one();
    assert_eq!(children(init).len(), 2, "the orphan and the server");
    user.file("orphan.release", "");
    until("the orphan is reaped", || (children(init).len() == 1).then_some(()));

    let file = user.file("failing.yaml", "run: exit 42\n");
    user.run(&format!("quorate submit {file} --wait --exit-code task")).exits(42);
    kill(init, "TERM");
    server.exits(0);
}

#[test]
fn pid_one_exits_with_the_code_of_the_server() {
    let mut user = User::new();
    let Some(command) = as_pid_one(&user, &[QUORATE]) else { return skipped() };
    Daemon::start(&user, command, "worker --drain-timeout 8d").exits(2);
    let Some(command) = as_pid_one(&user, &[QUORATE]) else { return skipped() };
    let server = Daemon::server(&mut user, command, "--no-worker");
    kill(server.pid_one(), "HUP");
    server.exits(128 + 1);
}

#[test]
fn a_worker_as_pid_one_stops_its_tasks_and_releases_its_lease() {
    let mut user = User::new();
    let command = user.program(QUORATE);
    let _server = Daemon::server(&mut user, command, "--no-worker");
    let Some(command) = as_pid_one(&user, &[QUORATE]) else { return skipped() };
    let worker = Daemon::worker(&user, command, "--drain-timeout 100ms");
    let task = Task::start(&user, "endless");
    kill(worker.pid_one(), "TERM");
    worker.exits(0);
    assert_eq!(task.events(), "started\nterminated\n");
    user.run(&format!("quorate wait {}", task.run)).exits(3);
    until("the worker is gone", || {
        user.run("quorate ls workers").exits(0).out.contains("gone").then_some(())
    });
}
