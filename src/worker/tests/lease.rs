//! Tests of lease renewal and of what happens to tasks when the lease expires.

use std::time::{Duration, Instant};

use quorate_model::{DurationMs, Epoch, Outcome, WorkerId};
use quorate_runtime::protocol::messages::{FromWorker, ToWorker};

use super::fixture::*;
use crate::sys;
use crate::sys::BootNs;

const SHORT: DurationMs = DurationMs(1_500);

#[tokio::test]
async fn tasks_keep_running_while_the_lease_is_renewed() {
    let (harness, mut line) = Harness::registered(DurationMs(1_000)).await;
    line.start(harness.recording(dispatch(0, 1, 11), "sleep 3")).await;
    assert_eq!(line.outcome().await, Outcome::Succeeded { outputs: None });
}

#[tokio::test]
async fn idle_worker_keeps_nearly_its_whole_lease() {
    let (_harness, mut line) = Harness::registered(DurationMs(3_600_000)).await;
    let sent_at = line.renewal().await;
    line.say(ToWorker::Renewed { sent_at }).await;
    assert!(BootNs(line.renewal().await).since(BootNs(sent_at)) < PATIENCE);
}

/// Opening a FIFO blocks until it has a reader, as opening a file does on a stalled disk.
#[tokio::test]
async fn renewals_do_not_wait_for_the_disk() {
    let mut harness = Harness::new(SHORT);
    until("the first key is saved", || harness.worker_dir().join("registration").exists()).await;
    let fifo = harness.worker_dir().join("registration.new");
    assert!(std::process::Command::new("mkfifo").arg(&fifo).status().unwrap().success());
    let (recover, recovered) = std::sync::mpsc::channel::<()>();
    let disk = std::thread::spawn(move || {
        let was_waited_for = recovered.recv_timeout(PATIENCE / 2).is_err();
        assert!(!std::fs::read(fifo).unwrap().is_empty());
        was_waited_for
    });
    let mut line = harness.register(None, 10).await;
    for _ in 0..2 {
        let sent_at = line.renewal().await;
        line.say(ToWorker::Renewed { sent_at }).await;
    }
    recover.send(()).unwrap();
    assert!(!disk.join().unwrap());
}

#[tokio::test]
async fn expiry_stops_then_kills_tasks_before_a_new_registration() {
    let (mut harness, mut line) = Harness::registered(SHORT).await;
    line.answers_renewals = false;
    let ledger = harness.ledger();
    let script = format!(
        "trap 'echo asked >> {0}' TERM; while :; do sleep 0.02 || :; date +%s%N > {0}.beat; done",
        ledger.display()
    );
    line.start(harness.recording(dispatch(0, 1, 11), &script)).await;
    until("it runs", || harness.written().len() == 1).await;
    let begun = Instant::now();
    let left = harness.worker.as_ref().unwrap().probe().read().lease_left.unwrap();
    // The worker looks for another server while the lease lasts; none answers.
    loop {
        drop(line);
        line = harness.line().await;
        let message = line.next().await.unwrap();
        if let FromWorker::Register { last, .. } = message {
            assert_eq!(last.map(|last| last.worker), Some(WorkerId(1)));
            break;
        }
        let (worker, epoch) = (WorkerId(1), Epoch(10));
        assert_eq!(message, FromWorker::Resume { worker, epoch });
    }
    let margin = Duration::from_millis(100);
    assert!(begun.elapsed() > left.saturating_sub(margin), "{:?}", begun.elapsed());
    assert_eq!(harness.written(), ["t0:1", "asked"]);
    let beat = std::fs::read_to_string(ledger.with_extension("beat")).unwrap();
    tokio::time::sleep(margin).await;
    assert_eq!(std::fs::read_to_string(ledger.with_extension("beat")).unwrap(), beat);
}

#[tokio::test]
async fn worker_leaves_a_silent_leader_before_the_lease_expires() {
    let (mut harness, mut line) = Harness::registered(SHORT).await;
    line.start(harness.recording(dispatch(0, 1, 11), &harness.wait_at_gate())).await;
    line.answers_renewals = false;
    assert_eq!(line.next().await, None, "it hangs up");
    let mut line = harness.resume(10).await;
    harness.open_gate();
    assert_eq!(line.outcome().await, Outcome::Succeeded { outputs: None });
}

#[tokio::test]
async fn late_or_reordered_responses_do_not_extend_the_lease() {
    let (mut harness, mut line) = Harness::registered(SHORT).await;
    let lease_left =
        |harness: &Harness| harness.worker.as_ref().unwrap().probe().read().lease_left.unwrap();
    let first = line.renewal().await;
    line.say(ToWorker::Renewed { sent_at: first }).await;
    let second = line.renewal().await;
    line.say(ToWorker::Renewed { sent_at: second }).await;
    line.say(ToWorker::Renewed { sent_at: u64::MAX }).await;
    line.say(ToWorker::Renewed { sent_at: first }).await;
    // Renewals are a quarter of a lease apart, so the second leaves more time than the first.
    let lease_after_second = || lease_left(&harness) + sys::boottime().since(BootNs(second));
    until("the renewal is applied", || lease_after_second().as_millis() > 1_150).await;
    assert!(lease_left(&harness).as_millis() <= 1_500);
    line.answers_renewals = false;
    while line.next().await.is_some() {}
    let mut line = loop {
        let mut line = harness.line().await;
        if let Some(FromWorker::Register { .. }) = line.next().await {
            break line;
        }
    };
    // A renewal response for the old registration does not revive the lease.
    line.say(ToWorker::Renewed { sent_at: second }).await;
    assert_eq!(line.next().await, None);
    assert_eq!(harness.worker.as_ref().unwrap().probe().read().lease_left, None);
}
