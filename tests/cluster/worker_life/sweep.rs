//! Kills a worker at each file operation of its agent, and restarts it with a slow agent thread.
//!
//! The worker's messages are delayed before the kill, so that results are often still unreported.
//! After the restart, the leader's orders wait for the agent while the session delivers them.

use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use super::start;
use crate::harness::node::signal;
use crate::harness::{Cluster, SOON, short_or_long, skip, until};

/// strace counts each call by itself.
const CALLS: [&str; 4] = ["pwrite64", "?unlink,?unlinkat", "?mkdir,?mkdirat", "openat"];

/// Injects a fault into some threads until it is dropped.
struct Tracer(Child);

impl Tracer {
    fn attach(threads: &[u32], calls: &str, fault: &str) -> Self {
        let mut strace = Command::new("strace");
        strace.args(["-qq", "-o", "/dev/null", "-e", &format!("trace={calls}")]);
        strace.args(["-e", &format!("inject={calls}:{fault}")]).stderr(Stdio::null());
        let tracer = Self(strace.args(threads.iter().map(|it| format!("-p{it}"))).spawn().unwrap());
        until(SOON, "strace has attached", || {
            let status = |thread| fs::read_to_string(format!("/proc/{thread}/status"));
            let is_free = |thread| status(thread).is_ok_and(|it| it.contains("TracerPid:\t0\n"));
            (!threads.iter().any(is_free)).then_some(())
        });
        tracer
    }
}

impl Drop for Tracer {
    fn drop(&mut self) {
        signal("TERM", &[self.0.id()]);
        drop(self.0.wait());
    }
}

/// Returns the agent's thread, and the others.
fn threads(pid: u32) -> (Vec<u32>, Vec<u32>) {
    until(SOON, "the agent's thread runs", || {
        let all = fs::read_dir(format!("/proc/{pid}/task")).ok()?.flatten();
        let all = all.filter_map(|it| it.file_name().to_str()?.parse::<u32>().ok());
        let name = |thread: &u32| fs::read_to_string(format!("/proc/{thread}/comm"));
        let found: (Vec<_>, _) =
            all.partition(|it| name(it).is_ok_and(|it| it == "quorate-agent\n"));
        Some(found).filter(|(agent, _)| !agent.is_empty())
    })
}

/// Runs the workflow with one kill. Returns `false` if the agent makes fewer such calls.
fn run_with_kill(cluster: &mut Cluster, workflow: &Path, calls: &str, number: usize) -> bool {
    let (agent, others) = threads(cluster.workers[0].pid().unwrap());
    let slow_session = Tracer::attach(&others, "sendto,writev", "delay_enter=100ms");
    let killer = Tracer::attach(&agent, calls, &format!("signal=KILL:when={number}"));
    let run = cluster.run_cli(&format!("quorate submit {} -q", workflow.display()));
    let run = run.trim();
    let has_ended = |cluster: &Cluster| cluster.client.run(run)["ended_at"].is_string();
    until(SOON, "the worker is killed, or the run has ended", || {
        (cluster.workers[0].exited(Duration::ZERO).is_some() || has_ended(cluster)).then_some(())
    });
    drop((killer, slow_session));
    let is_killed = !cluster.workers[0].is_up()
        || cluster.workers[0].exited(Duration::from_millis(100)).is_some();
    if is_killed {
        cluster.nodes[0].freeze();
        cluster.workers[0].restart();
        let (agent, _) = threads(cluster.workers[0].pid().unwrap());
        until(SOON, "the agent has found its keeper", || {
            let log = cluster.workers[0].log();
            let (_, own) = log.rsplit_once("found the keeper")?;
            own.contains("task isolation is set").then_some(())
        });
        let _slow = Tracer::attach(&agent, "?epoll_wait,?epoll_pwait", "delay_exit=400ms");
        cluster.nodes[0].thaw();
        std::thread::sleep(Duration::from_secs(1));
    }
    let end = cluster.client.await_end(run);
    assert_eq!(end, "succeeded", "killed at {calls} {number}: {}", cluster.client.explain(run));
    is_killed
}

/// Each run of `task` must have one effect. `$HERE` is a folder for the effects, and for `files`.
fn sweep(task: &str, files: &[(&str, &str)], effects: impl Fn(&Path) -> usize) {
    let traced = Command::new("strace").args(["-o", "/dev/null", "true"]).status();
    if !traced.is_ok_and(|status| status.success()) {
        return skip("strace is missing, or may not trace");
    }
    let mut cluster = start(1);
    cluster.start_worker("worker", &["--kinds=hooks"]);
    let (here, project) = (cluster.ledger.folder().to_owned(), cluster.folder().join("project"));
    fs::create_dir_all(project.join("templates")).unwrap();
    let workflow = format!("name: swept\ntasks:\n  - id: a\n{task}");
    for (name, text) in [&[("swept.quorate.yaml", workflow.as_str())], files].concat() {
        fs::write(project.join(name), text.replace("$HERE", here.to_str().unwrap())).unwrap();
    }
    let (workflow, mut runs, mut kills) = (project.join("swept.quorate.yaml"), 0, 0);
    for calls in CALLS {
        for number in 1..=short_or_long(3, 100) {
            let is_killed = run_with_kill(&mut cluster, &workflow, calls, number);
            (runs, kills) = (runs + 1, kills + usize::from(is_killed));
            assert_eq!(effects(&here), runs, "killed at {calls} {number}");
            if !is_killed {
                break;
            }
        }
    }
    assert!(kills >= 2, "the worker was killed only {kills} times");
}

fn lines_of_effects(here: &Path) -> usize {
    fs::read_to_string(here.join("effects")).unwrap_or_default().lines().count()
}

#[test]
fn script_runs_once_wherever_its_worker_dies() {
    sweep("    run: echo effect >>$HERE/effects\n", &[], lines_of_effects);
}

#[test]
fn sql_commits_once_wherever_its_worker_dies() {
    let task = "    sql:
      connection: sqlite://$HERE/effects.db?mode=rwc
      query: create table if not exists effects (n int); insert into effects values (1)\n";
    sweep(task, &[], |here| {
        let count = "import sqlite3; print(*sqlite3.connect('effects.db').execute(\
                     'select count(*) from effects').fetchone())";
        let output =
            Command::new("python3").args(["-c", count]).current_dir(here).output().unwrap();
        String::from_utf8(output.stdout).unwrap().trim().parse().unwrap()
    });
}

#[test]
fn remote_job_is_submitted_once_wherever_its_worker_dies() {
    let template = r#"kind: template
hooks:
  find: |
    if grep -qs "$QUORATE_JOB_NAME" $HERE/effects; then echo "::job found 1"; else echo "::job absent"; fi
  submit: echo "$QUORATE_JOB_NAME" >>$HERE/effects; echo "::job submitted 1"
  follow: echo "::job succeeded"
  cancel: "true"
  unique_names: true
"#;
    sweep("    uses: batch\n", &[("templates/batch.yaml", template)], lines_of_effects);
}
