//! Checks that containment stays cheap, by counting processes instead of measuring time.

use std::fs;

use quorate_model::{Containment, DurationMs, Epoch};
use quorate_test_support::machine::Need;
use quorate_test_support::skip::{lacks, skipped};

use super::fixture::*;
use super::keeper::{grant_lease, note, start};
use crate::keeper::{Keeper, KeeperEvent, KeeperRequest};
use crate::sys;

const STARTS: u64 = 50;

/// A contained start creates one process, and no thread or namespace. A PID namespace numbers
/// processes and threads consecutively, so anything more would leave a gap.
#[tokio::test]
async fn contained_start_creates_one_process_in_a_reused_sandbox() {
    if lacks(Need::PidNamespace) {
        return skipped();
    }
    let (dir, scratch) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut keeper = Keeper::start(&keeper_program(), dir.path()).unwrap();
    let welcome = note(&mut keeper).await;
    assert!(matches!(welcome, KeeperEvent::Welcome { containment: Containment::Pidns, .. }));
    assert_eq!(note(&mut keeper).await, KeeperEvent::Ready);
    grant_lease(&keeper, 10, sys::boottime().after(DurationMs(600_000))).await;

    let file = scratch.path().join("pids");
    let script = format!("echo $$ >> {}", file.display());
    for key in 0..STARTS {
        let argv = ["/bin/sh", "-c", &script].map(str::to_owned).to_vec();
        start(&keeper, key, Epoch(10), argv, Vec::new()).await;
        let event = note(&mut keeper).await;
        let KeeperEvent::Exited(exit) = event else { panic!("{event:?}") };
        keeper.send(&KeeperRequest::Forget(vec![exit.key]), &[]).await.unwrap();
    }
    keeper.end().await;

    let pids = fs::read_to_string(file).unwrap();
    let pids: Vec<u64> = pids.lines().map(|pid| pid.parse().unwrap()).collect();
    assert_eq!(pids, Vec::from_iter((0..STARTS).map(|at| pids[0] + at)));
    let dir = dir.path().to_str().unwrap();
    until("the keeper and its sandboxes exit", || processes_with(dir).is_empty()).await;
}
