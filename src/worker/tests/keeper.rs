//! Tests of the keeper alone: what it starts, what it rejects and what it holds for the next agent.

use std::fs;
use std::os::fd::AsFd as _;
use std::time::Duration;

use quorate_model::{DurationMs, Epoch, WorkerId};
use quorate_runtime::protocol::messages::FromWorker;
use quorate_test_support::size::short_or_full;

use super::fixture::*;
use super::processes::{children, keeper_in};
use crate::keeper::{Invocation, Keeper, KeeperEvent, KeeperRequest, Key, LeaseGrant, Memo, Spawn};
use crate::sys;
use crate::sys::BootNs;

/// R6 at the last line of defense: the keeper checks the lease when it starts a task.
#[tokio::test]
async fn keeper_starts_nothing_without_a_valid_lease() {
    let dir = tempfile::tempdir().unwrap();
    let mut keeper = start_keeper(&dir).await;
    let late = |key| KeeperEvent::Late { key: Key(key) };
    spawn(&keeper, 1, 10).await;
    assert_eq!(note(&mut keeper).await, late(1), "no lease yet");

    let now = sys::boottime();
    grant_lease(&keeper, 10, now.after(LONG)).await;
    spawn(&keeper, 2, 9).await;
    assert_eq!(note(&mut keeper).await, late(2), "another epoch");
    spawn(&keeper, 3, 10).await;
    assert!(matches!(note(&mut keeper).await, KeeperEvent::Exited(exit) if exit.key == Key(3)));

    grant_lease(&keeper, 10, now.after(DurationMs(200))).await;
    let over = KeeperEvent::Over { epoch: Epoch(10) };
    assert_eq!(note(&mut keeper).await, over);
    spawn(&keeper, 4, 10).await;
    assert_eq!(note(&mut keeper).await, late(4), "the lease has expired");
    grant_lease(&keeper, 10, now.after(LONG)).await;
    assert_eq!(note(&mut keeper).await, over, "an expired lease is not revived");
    spawn(&keeper, 5, 10).await;
    assert_eq!(note(&mut keeper).await, late(5), "an expired lease is not revived");
    grant_lease(&keeper, 11, now.after(LONG)).await;
    spawn(&keeper, 6, 11).await;
    assert!(matches!(note(&mut keeper).await, KeeperEvent::Exited(exit) if exit.key == Key(6)));
    keeper.end().await;
}

/// An agent that starts after a crash must not resume a released registration, because the leader
/// may already have reassigned its tasks.
#[tokio::test]
async fn later_agent_does_not_resume_a_released_registration() {
    let dir = tempfile::tempdir().unwrap();
    let keeper = start_keeper(&dir).await;
    grant_lease(&keeper, 10, sys::boottime().after(LONG)).await;
    drop(keeper);
    let mut next = Keeper::find_or_start(&keeper_program(), dir.path()).unwrap();
    let KeeperEvent::Welcome { term, .. } = note(&mut next).await else { panic!() };
    assert_eq!(term.map(|term| term.epoch), Some(Epoch(10)));
    next.send(&KeeperRequest::Revoke, &[]).await.unwrap();
    drop(next);
    // The keeper is no longer needed and may be exiting, so either it or a new one answers.
    let (last, welcome) = loop {
        let mut last = Keeper::find_or_start(&keeper_program(), dir.path()).unwrap();
        if let Ok(Some((welcome, _))) = last.next().await {
            break (last, welcome);
        }
    };
    assert!(matches!(welcome, KeeperEvent::Welcome { term: None, .. }), "{welcome:?}");
    last.end().await;
}

/// The keeper must drop the registration before the release is sent. If the agent is killed at that
/// moment, its successor asks the keeper.
#[tokio::test]
async fn keeper_drops_the_registration_before_it_is_released() {
    let (mut harness, mut line) = Harness::registered(LONG).await;
    let worker = harness.worker.take().unwrap();
    let stopping = tokio::spawn(worker.stop(Duration::ZERO));
    // With no running tasks, `Release` can overtake `Leaving`.
    let mut message = line.next().await;
    if message == Some(FromWorker::Leaving) {
        message = line.next().await;
    }
    assert_eq!(message, Some(FromWorker::Departed(())));
    let mut next = Keeper::find_or_start(&keeper_program(), &harness.worker_dir()).unwrap();
    let welcome = note(&mut next).await;
    assert!(matches!(welcome, KeeperEvent::Welcome { term: None, .. }), "{welcome:?}");
    drop((next, line));
    stopping.await.unwrap();
}

/// Thousands of tasks leak no processes, no descriptors and no significant memory.
#[tokio::test]
async fn keeper_does_not_leak_resources() {
    const AT_ONCE: u64 = 4;
    let starts = short_or_full(1_000, 10_000);
    let dir = tempfile::tempdir().unwrap();
    let mut keeper = start_keeper(&dir).await;
    grant_lease(&keeper, 10, sys::boottime().after(DurationMs(600_000))).await;
    let pid = keeper_in(dir.path());
    let mut before = None;
    for key in 0..starts {
        spawn(&keeper, key, 10).await;
        if key < AT_ONCE {
            continue;
        }
        let KeeperEvent::Exited(exit) = note(&mut keeper).await else { panic!() };
        keeper.send(&KeeperRequest::Forget(vec![exit.key]), &[]).await.unwrap();
        if key == starts / 10 {
            before = Some(footprint(pid));
        }
    }
    let (files, children, memory_kib) = footprint(pid);
    let (files_before, children_before, memory_before) = before.unwrap();
    assert!(files <= files_before + 2 * AT_ONCE, "{files_before} files, then {files}");
    assert!(children <= children_before.max(AT_ONCE + 1), "{children_before}, then {children}");
    assert!(memory_kib <= memory_before + 1_024, "{memory_before} KiB, then {memory_kib}");
    keeper.end().await;
}

/// Descriptors, children, and resident memory in KiB of a process.
fn footprint(pid: u32) -> (u64, u64, u64) {
    let files = fs::read_dir(format!("/proc/{pid}/fd")).unwrap().count() as u64;
    let children = children(pid).len() as u64;
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let memory = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
    let memory = memory.trim().trim_end_matches(" kB").parse().unwrap();
    (files, children, memory)
}

async fn start_keeper(dir: &tempfile::TempDir) -> Keeper {
    let program = keeper_program();
    let mut keeper = Keeper::start(&program, dir.path()).unwrap();
    let welcome = note(&mut keeper).await;
    let KeeperEvent::Welcome { term: None, .. } = welcome else { panic!("{welcome:?}") };
    assert_eq!(note(&mut keeper).await, KeeperEvent::Ready);
    keeper
}

pub(super) async fn note(keeper: &mut Keeper) -> KeeperEvent {
    tokio::time::timeout(PATIENCE, keeper.next()).await.unwrap().unwrap().unwrap().0
}

pub(super) async fn grant_lease(keeper: &Keeper, epoch: u64, deadline: BootNs) {
    let (worker, epoch, warning) = (WorkerId(1), Epoch(epoch), deadline);
    let term = LeaseGrant { worker, epoch, span: LONG, warning, deadline };
    keeper.send(&KeeperRequest::Lease(term), &[]).await.unwrap();
}

/// Starts a task that does nothing.
async fn spawn(keeper: &Keeper, key: u64, epoch: u64) {
    start(keeper, key, Epoch(epoch), vec!["/bin/true".to_owned()], Vec::new()).await;
}

/// Starts a task that runs `argv`.
pub(super) async fn start(
    keeper: &Keeper,
    key: u64,
    epoch: Epoch,
    argv: Vec<String>,
    memo: Vec<u8>,
) {
    let memo = Memo(memo);
    let program = Invocation { argv, env: Vec::new(), directory: "/".to_owned() };
    let (key, forget) = (Key(key), Vec::new());
    let ((read, write), other) = (std::io::pipe().unwrap(), std::io::pipe().unwrap());
    let fds = [write.as_fd(), other.1.as_fd(), read.as_fd(), other.0.as_fd()];
    let spawn = Spawn {
        key,
        epoch,
        program,
        memo,
        forget,
        settings: Default::default(),
        grace: Default::default(),
    };
    keeper.send(&KeeperRequest::Start(spawn), &fds).await.unwrap();
}
