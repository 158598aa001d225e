//! Tests of `limits` with the machine's real cgroups.

use std::fs;
use std::path::PathBuf;

use quorate_model::format::Since;
use quorate_model::workflow::{LimitReached, Limits};
use quorate_model::{Containment, Dispatch, Outcome};
use quorate_runtime::protocol::messages::StartTask;
use quorate_runtime::protocol::project::Project;
use quorate_test_support::machine::Need;
use quorate_test_support::skip::{lacks, skipped};

use super::attempts::log;
use super::fixture::*;
use crate::sys;

const ALL: Limits = Limits { memory_bytes: Some(64 << 20), cpu_millis: Some(900), pids: Some(50) };

fn limited(at: Dispatch, limits: Limits, script: &str) -> StartTask {
    let project = Project { limits, ..Project::default() };
    StartTask { project: Since(Some(Box::new(project))), ..task(at, script) }
}

/// Returns a worker that can enforce limits, or skips the test.
async fn worker(containment: Containment) -> Option<(Harness, Connection)> {
    if lacks(Need::CgroupLimits) {
        return None;
    }
    let mut harness = Harness::new_with(LONG, containment);
    let mut line = harness.register(None, 10).await;
    line.start(limited(dispatch(9, 1, 10), ALL, "true")).await;
    assert_eq!(line.outcome().await, Outcome::Succeeded { outputs: None });
    Some((harness, line))
}

/// Returns the folders of the task cgroups that a process is in.
fn task_cgroups(pid: u32) -> Vec<PathBuf> {
    let memberships = fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap();
    let lines = memberships.lines().filter(|line| line.contains("/quorate-task-"));
    let folder = |line: &str| {
        let (controllers, path) = line.split_once(':').unwrap().1.split_once(':').unwrap();
        PathBuf::from(format!("/sys/fs/cgroup/{controllers}{path}")).parent().unwrap().to_owned()
    };
    lines.map(folder).collect()
}

#[tokio::test]
async fn one_process_out_of_memory_kills_the_whole_task() {
    for containment in Containment::ALL {
        let Some((_harness, mut line)) = worker(containment).await else { return skipped() };
        let token = token();
        // The script ignores the failure, and then exits or carries on.
        for (attempt, rest) in [(1, "exit 0".to_owned()), (2, format!("sleep {token}"))] {
            let at = dispatch(0, attempt, 10 + u64::from(attempt));
            let script = format!("setsid dd if=/dev/zero of=/dev/null bs=200M count=1 || {rest}");
            line.start(limited(at, ALL, &script)).await;
            let report = line.recorded().await;
            assert_eq!(report.outcome, Outcome::Signalled { signal: 9 }, "{containment:?}");
            assert_eq!(*report.usage.limit_reached, Some(LimitReached::Memory));
            let note = log(&mut line, at).await.pop().unwrap();
            assert!(note.contains("out of memory") && note.contains("64 MiB"), "{note}");
        }
        assert_eq!(sleepers(&token), [0; 0]);

        let script = "dd if=/dev/zero of=/dev/null bs=100M count=1; cat /proc/self/cgroup";
        let at = dispatch(1, 1, 20);
        line.start(task(at, script)).await;
        assert_eq!(line.outcome().await, Outcome::Succeeded { outputs: None });
        assert!(!log(&mut line, at).await.concat().contains("quorate-task-"));
    }
}

#[tokio::test]
async fn refused_fork_is_reported_and_leaves_the_outcome_to_the_task() {
    let Some((_harness, mut line)) = worker(Containment::Pidns).await else { return skipped() };
    let limits = Limits { pids: Some(1), ..Limits::default() };
    let at = dispatch(0, 1, 11);
    // `timeout` exits with 125 if it cannot fork, whereas a shell would keep trying.
    line.start(limited(at, limits, "exec timeout 60 true")).await;
    let report = line.recorded().await;
    assert_eq!(report.outcome, Outcome::Exited { code: 125 });
    assert_eq!(*report.usage.limit_reached, Some(LimitReached::Pids));
    let note = log(&mut line, at).await.pop().unwrap();
    assert!(note.contains("`limits.pids` is 1"), "{note}");
}

#[tokio::test]
async fn cpu_limit_throttles_the_task() {
    let Some((_harness, mut line)) = worker(Containment::Pidns).await else { return skipped() };
    let limits = Limits { cpu_millis: Some(50), ..Limits::default() };
    let script = "cd /sys/fs/cgroup; [ -e cpu.stat ] || cd cpu
                  until grep -q 'nr_throttled [1-9]' cpu.stat; do :; done";
    line.start(limited(dispatch(0, 1, 11), limits, script)).await;
    let report = line.recorded().await;
    assert_eq!(report.outcome, Outcome::Succeeded { outputs: None });
    assert_eq!(*report.usage.limit_reached, None);
}

#[tokio::test]
async fn task_sees_only_its_own_cgroup_and_cannot_change_it() {
    let Some((_harness, mut line)) = worker(Containment::Pidns).await else { return skipped() };
    let script = "cd /sys/fs/cgroup; [ -e cgroup.procs ] || cd pids
                  cat pids.max
                  find . -mindepth 1 -type d
                  exec 2>/dev/null
                  echo max > pids.max || echo cannot raise
                  echo 0 > cgroup.procs || echo cannot move
                  mkdir child || echo cannot create";
    let at = dispatch(0, 1, 11);
    line.start(limited(at, ALL, script)).await;
    assert_eq!(line.outcome().await, Outcome::Succeeded { outputs: None });
    let expected = ["50", "cannot raise", "cannot move", "cannot create"];
    assert_eq!(log(&mut line, at).await, expected.map(|text| format!("stdout F {text}")));
}

#[tokio::test]
async fn cgroups_are_removed_after_a_stop_and_after_a_crash() {
    for is_crash in [false, true] {
        let Some((harness, line)) = worker(Containment::Pidns).await else { return skipped() };
        let (at, token) = (dispatch(0, 1, 11), token());
        line.start(limited(at, ALL, &format!("trap '' TERM; exec sleep {token}"))).await;
        until("the task runs", || sleepers(&token).len() == 1).await;
        let cgroups = task_cgroups(sleepers(&token)[0]);
        assert!(!cgroups.is_empty() && cgroups.iter().all(|cgroup| cgroup.exists()), "{cgroups:?}");
        if is_crash {
            let keeper = super::processes::keeper_in(&harness.worker_dir());
            sys::signal_process(keeper, libc::SIGKILL).unwrap();
        } else {
            line.stop(at).await;
        }
        until("the cgroups are gone", || !cgroups.iter().any(|cgroup| cgroup.exists())).await;
    }
}
