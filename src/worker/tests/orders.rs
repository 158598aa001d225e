//! Tests of how a worker handles the leader's requests and reports results.

use std::process::Command;

use quorate_model::{Epoch, Outcome, WorkerId};
use quorate_runtime::protocol::messages::{FromWorker, ToWorker};

use super::fixture::*;
use super::processes::keeper_in;

fn succeeded() -> Outcome {
    Outcome::Succeeded { outputs: None }
}

#[tokio::test]
async fn runs_a_task_and_reports_it() {
    let (harness, mut line) = Harness::registered(LONG).await;
    line.start(harness.recording(dispatch(0, 1, 11), "")).await;
    let (_, report) = line.report().await;
    assert_eq!(report.outcome, succeeded());
    assert_eq!(
        (report.task, report.attempt, report.token, report.worker, report.epoch),
        (
            dispatch(0, 1, 11).task,
            dispatch(0, 1, 11).attempt,
            dispatch(0, 1, 11).token,
            WorkerId(1),
            Epoch(10)
        )
    );
    assert_eq!(harness.written(), ["t0:1"]);
}

/// T5: a repeated start request starts nothing, whether the attempt is running or finished.
#[tokio::test]
async fn a_repeated_start_is_ignored_and_a_finished_one_reported_again() {
    let (harness, mut line) = Harness::registered(LONG).await;
    let gate = harness.path("gate");
    let wait = format!("until [ -e {gate} ]; do sleep 0.01; done");
    let start = harness.recording(dispatch(0, 1, 11), &wait);
    for _ in 0..3 {
        line.start(start.clone()).await;
    }
    until("it runs", || harness.written().len() == 1).await;
    line.start(start.clone()).await;
    std::fs::write(gate, "").unwrap();
    let (sequence, report) = line.report().await;
    line.start(start.clone()).await;
    assert_eq!(line.report().await, (sequence, report), "the same report again");
    line.say(ToWorker::Recorded { sequence }).await;
    line.start(start).await;
    line.start(harness.recording(dispatch(1, 1, 12), "")).await;
    assert_eq!(line.report().await.1.task, dispatch(1, 1, 12).task, "the first is not resent");
    assert_eq!(harness.written(), ["t0:1", "t1:1"]);
}

/// T3, T4: the request arrives, the connection is lost, and the next leader sends it again.
#[tokio::test]
async fn a_start_repeated_by_the_next_leader_is_the_same_attempt() {
    let (mut harness, line) = Harness::registered(LONG).await;
    let start = harness.recording(dispatch(0, 1, 11), &harness.wait_at_gate());
    line.start(start.clone()).await;
    until("it runs", || harness.written().len() == 1).await;
    drop(line);
    let mut line = harness.resume(10).await;
    line.start(start).await;
    harness.open_gate();
    assert_eq!(line.outcome().await, succeeded());
    assert_eq!(harness.written(), ["t0:1"]);
}

/// T10: a report is resent on every connection until it is acknowledged, and not after that.
#[tokio::test]
async fn a_report_is_repeated_until_it_is_recorded() {
    let (mut harness, mut line) = Harness::registered(LONG).await;
    line.start(task(dispatch(0, 1, 11), "exit 3")).await;
    let first = line.report().await;
    assert_eq!(first.1.outcome, Outcome::Exited { code: 3 });
    drop(line);
    let mut line = harness.resume(10).await;
    assert_eq!(line.report().await, first);
    drop(line);
    let mut line = harness.resume(10).await;
    assert_eq!(line.report().await, first);
    line.say(ToWorker::Recorded { sequence: first.0 }).await;
    line.start(task(dispatch(1, 1, 12), "exit 4")).await;
    assert_eq!(line.outcome().await, Outcome::Exited { code: 4 });
    drop(line);
    let mut line = harness.resume(10).await;
    line.start(task(dispatch(2, 1, 13), "exit 5")).await;
    let mut outcome = line.outcome().await;
    if outcome == (Outcome::Exited { code: 4 }) {
        // The acknowledgement was lost with the connection.
        outcome = line.outcome().await;
    }
    assert_eq!(outcome, Outcome::Exited { code: 5 });
}

/// T10: this also holds for an attempt that finished while the worker was disconnected.
#[tokio::test]
async fn a_result_without_a_connection_is_reported_on_the_next() {
    let (mut harness, line) = Harness::registered(LONG).await;
    line.start(harness.recording(dispatch(0, 1, 11), "")).await;
    until("it runs", || harness.written().len() == 1).await;
    drop(line);
    let pending =
        |harness: &Harness| harness.worker.as_ref().unwrap().probe().read().reports_pending;
    until("it has ended", || pending(&harness) == 1).await;
    let mut line = harness.resume(10).await;
    assert_eq!(line.outcome().await, succeeded());
    until("it is recorded", || pending(&harness) == 0).await;
}

/// T11: a stop request that arrives before the start request, and one that arrives too late.
#[tokio::test]
async fn an_attempt_stopped_before_it_began_never_begins() {
    let (harness, mut line) = Harness::registered(LONG).await;
    line.stop(dispatch(0, 1, 11)).await;
    assert_eq!(line.report().await.1.outcome, Outcome::Stopped);
    line.start(harness.recording(dispatch(0, 1, 11), "")).await;
    assert_eq!(line.outcome().await, Outcome::Stopped, "reported again, not started");
    line.start(harness.recording(dispatch(0, 1, 11), "")).await;
    line.stop(dispatch(0, 1, 11)).await;
    line.start(harness.recording(dispatch(0, 2, 14), "")).await;
    assert_eq!(line.outcome().await, succeeded(), "the next attempt does run");
    assert_eq!(harness.written(), ["t0:2"]);
}

/// T11: a late request for an attempt older than one that ran here is rejected.
#[tokio::test]
async fn an_older_attempt_that_comes_late_is_refused() {
    let (harness, mut line) = Harness::registered(LONG).await;
    line.start(harness.recording(dispatch(0, 2, 20), "")).await;
    assert_eq!(line.outcome().await, succeeded());
    line.start(harness.recording(dispatch(0, 1, 11), "")).await;
    assert_eq!(line.outcome().await, Outcome::Lost, "the log refuses this report in turn");
    assert_eq!(harness.written(), ["t0:2"]);
}

#[tokio::test]
async fn starts_nothing_under_another_registration() {
    let (harness, mut line) = Harness::registered(LONG).await;
    let mut other = dispatch(0, 1, 11);
    other.epoch = Epoch(9);
    line.start(harness.recording(other, "")).await;
    other = dispatch(0, 1, 11);
    other.worker = WorkerId(2);
    line.start(harness.recording(other, "")).await;
    line.stop(other).await;
    line.start(harness.recording(dispatch(1, 1, 12), "")).await;
    assert_eq!(line.report().await.1.task, dispatch(1, 1, 12).task);
    assert_eq!(harness.written(), ["t1:1"]);
}

#[tokio::test]
async fn takes_no_more_than_its_slots() {
    let (harness, mut line) = Harness::registered(LONG).await;
    for index in 0..4 {
        line.start(harness.recording(dispatch(index, 1, 11), "sleep 60")).await;
    }
    line.start(harness.recording(dispatch(4, 1, 12), "")).await;
    let (_, report) = line.report().await;
    assert_eq!((report.task, report.outcome), (dispatch(4, 1, 12).task, Outcome::Returned));
}

#[tokio::test]
async fn a_task_that_ignores_sigterm_is_killed_after_a_while() {
    let (harness, mut line) = Harness::registered(LONG).await;
    let ledger = harness.ledger();
    let note = format!("trap '' TERM; echo deaf >> {}", ledger.display());
    let script = format!("{note}; while :; do sleep 0.05; done");
    line.start(task(dispatch(0, 1, 11), &script)).await;
    until("it runs", || harness.written().len() == 1).await;
    let begun = std::time::Instant::now();
    line.stop(dispatch(0, 1, 11)).await;
    line.stop(dispatch(0, 1, 11)).await;
    assert_eq!(line.outcome().await, Outcome::Stopped);
    assert!(begun.elapsed().as_millis() >= 300, "the grace period applies: {:?}", begun.elapsed());
}

#[tokio::test]
async fn a_task_asked_to_stop_may_tidy_up_and_its_children_too() {
    let (harness, mut line) = Harness::registered(LONG).await;
    let ledger = harness.ledger();
    let script = format!(
        "( trap 'sleep 0.1; echo child >> {0}; exit 0' TERM
           echo ready >> {0}; while :; do sleep 0.01 || :; done ) & wait",
        ledger.display()
    );
    line.start(harness.recording(dispatch(0, 1, 11), &script)).await;
    until("the child is ready", || harness.written().len() == 2).await;
    // The default grace period of the tests is too short for a busy machine.
    let reason = quorate_model::StopReason::CancelledWithin(quorate_model::DurationMs(10_000));
    line.say(ToWorker::Stop { dispatch: dispatch(0, 1, 11), reason }).await;
    assert_eq!(line.outcome().await, Outcome::Stopped);
    assert_eq!(harness.written(), ["t0:1", "ready", "child"]);
}

#[tokio::test]
async fn follows_leader_redirects() {
    let mut harness = Harness::new(LONG);
    let mut line = harness.line().await;
    assert_eq!(line.address, "a");
    line.next().await;
    // The addresses are tried side by side, so the order of the connections is not fixed.
    let mut unseen = vec!["b", "c"];
    for _ in 0..10 {
        line.say(ToWorker::NotLeader { leader: Some("c".to_owned()) }).await;
        line = harness.line().await;
        unseen.retain(|address| *address != line.address);
        line.next().await;
    }
    assert_eq!(unseen, [] as [&str; 0]);
}

/// A deposed leader redirects the worker in the middle of a session.
#[tokio::test]
async fn resumes_with_the_next_leader() {
    let (mut harness, mut line) = Harness::registered(LONG).await;
    line.start(harness.recording(dispatch(0, 1, 11), &harness.wait_at_gate())).await;
    until("it runs", || harness.written().len() == 1).await;
    line.say(ToWorker::NotLeader { leader: Some("b".to_owned()) }).await;
    assert_eq!(line.next().await, None);
    let mut line = harness.resume(10).await;
    harness.open_gate();
    assert_eq!(line.outcome().await, succeeded());
}

#[tokio::test]
async fn a_refusal_kills_everything_and_registers_anew() {
    let (mut harness, mut line) = Harness::registered(LONG).await;
    line.start(harness.recording(dispatch(0, 1, 11), "trap '' TERM; sleep 60 & echo $!; wait"))
        .await;
    until("it runs", || harness.written().len() == 1).await;
    line.say(ToWorker::Refused { reason: "gone".to_owned(), forget_id: false }).await;
    assert_eq!(line.next().await, None);
    let mut line = harness.register(Some(WorkerId(1)), 20).await;
    assert_eq!(harness.worker.as_ref().unwrap().probe().read().running, 0);
    line.say(ToWorker::Refused { reason: "unknown".to_owned(), forget_id: true }).await;
    assert_eq!(line.next().await, None, "the attempt is not reported");
    harness.register(None, 30).await;
}

/// T15: the worker restarts within the old lease, under the same id. Its earlier tasks are gone,
/// and it resends its pending reports for the cluster to reject.
#[tokio::test]
async fn a_restarted_worker_keeps_its_id_and_its_reports_and_nothing_else() {
    let (mut harness, mut line) = Harness::registered(LONG).await;
    line.start(harness.recording(dispatch(0, 1, 11), "")).await;
    let reported = line.report().await;
    line.start(harness.recording(dispatch(1, 1, 12), "sleep 60")).await;
    until("it runs", || harness.written().len() == 2).await;
    drop(harness.worker.take());
    // The directory is free when the agent's thread has ended.
    until("it is gone", || {
        let restarted = crate::Worker::start(harness.options());
        harness.worker = restarted.ok();
        harness.worker.is_some()
    })
    .await;
    let mut line = harness.register(Some(WorkerId(1)), 20).await;
    assert_eq!(line.report().await.1, reported.1);
    line.start(harness.recording(dispatch(1, 1, 12), "")).await;
    let mut newer = dispatch(1, 2, 22);
    newer.epoch = Epoch(20);
    line.start(harness.recording(newer, "")).await;
    assert_eq!(line.report().await.1.attempt, newer.attempt);
    assert_eq!(harness.written(), ["t0:1", "t1:1", "t1:2"]);
}

/// A registration would mark the attempt as lost, and the task would run again.
#[tokio::test]
async fn restarted_worker_reports_before_it_registers() {
    let (mut harness, mut line) = Harness::registered(LONG).await;
    line.start(harness.recording(dispatch(0, 1, 11), "")).await;
    let (_, reported) = line.report().await;
    drop(harness.worker.take());
    until("it restarts", || {
        harness.worker = crate::Worker::start(harness.options()).ok();
        harness.worker.is_some()
    })
    .await;
    let mut line = harness.line().await;
    line.refuses_reports = false;
    assert_eq!(line.recorded().await, reported);
    assert!(matches!(line.next().await, Some(FromWorker::Register { last: Some(_), .. })));
}

/// A leader resends the start of every attempt that it believes to be running. The agent may get to
/// that request only after the session has seen the acknowledgement of the attempt's report.
#[tokio::test]
async fn attempt_that_the_previous_agent_finished_does_not_start_again() {
    let (mut harness, mut line) = Harness::registered(LONG).await;
    let finished = harness.recording(dispatch(0, 1, 11), "");
    line.start(finished.clone()).await;
    let (_, reported) = line.report().await;
    harness.worker.take().unwrap().detach().await;
    harness.start_worker();
    let mut line = harness.resume(10).await;
    assert_eq!(line.recorded().await, reported);
    line.start(finished).await;
    let next = dispatch(1, 1, 12);
    line.start(harness.recording(next, "")).await;
    while line.recorded().await.task != next.task {}
    assert_eq!(harness.written(), ["t0:1", "t1:1"]);
}

#[tokio::test]
async fn graceful_stop_drains_tasks_and_releases_the_lease() {
    let (mut harness, mut line) = Harness::registered(LONG).await;
    line.start(harness.recording(dispatch(0, 1, 11), &harness.wait_at_gate())).await;
    until("the task runs", || harness.written().len() == 1).await;
    let stopping = tokio::spawn(harness.worker.take().unwrap().stop(ENDLESS_DRAIN));
    assert_eq!(line.next().await, Some(FromWorker::Leaving));
    // This request crossed the `Leaving` message.
    line.start(harness.recording(dispatch(1, 1, 12), "")).await;
    assert_eq!(line.outcome().await, Outcome::Returned);
    harness.open_gate();
    assert_eq!(line.outcome().await, succeeded());
    assert_eq!(line.next().await, Some(FromWorker::Departed(())));
    drop(line);
    stopping.await.unwrap();
    assert_eq!(harness.written().len(), 1);
}

/// A drain timeout that no test reaches.
const ENDLESS_DRAIN: std::time::Duration = std::time::Duration::from_secs(3_600);

#[tokio::test]
async fn graceful_stop_terminates_tasks_that_outlast_the_drain() {
    let (mut harness, mut line) = Harness::registered(LONG).await;
    line.start(harness.recording(dispatch(0, 1, 11), &harness.wait_at_gate())).await;
    until("the task runs", || harness.written().len() == 1).await;
    let worker = harness.worker.take().unwrap();
    let stopping = tokio::spawn(worker.stop(std::time::Duration::from_secs(1)));
    assert_eq!(line.next().await, Some(FromWorker::Leaving));
    // The gate stays closed, so only the drain timeout can end the task.
    assert_eq!(line.outcome().await, Outcome::Stopped);
    assert_eq!(line.next().await, Some(FromWorker::Departed(())));
    drop(line);
    stopping.await.unwrap();
}

/// A newly elected leader does not know yet that the worker is stopping.
#[tokio::test]
async fn stopping_worker_announces_it_in_every_session() {
    let (mut harness, mut line) = Harness::registered(LONG).await;
    line.start(harness.recording(dispatch(0, 1, 11), &harness.wait_at_gate())).await;
    until("the task runs", || harness.written().len() == 1).await;
    let stopping = tokio::spawn(harness.worker.take().unwrap().stop(ENDLESS_DRAIN));
    assert_eq!(line.next().await, Some(FromWorker::Leaving));
    drop(line);
    let mut line = harness.resume(10).await;
    assert_eq!(line.next().await, Some(FromWorker::Leaving));
    harness.open_gate();
    assert_eq!(line.outcome().await, succeeded());
    assert_eq!(line.next().await, Some(FromWorker::Departed(())));
    drop(line);
    stopping.await.unwrap();
}

/// Otherwise a machine that can start nothing would fail every task, faster than healthy workers
/// could run them.
#[tokio::test]
async fn failed_start_returns_the_attempt_and_pauses_the_worker() {
    let (harness, mut line) = Harness::registered(LONG).await;
    let attempts = harness.worker_dir().join("attempts");
    std::fs::remove_dir_all(&attempts).unwrap();
    std::fs::write(&attempts, "in the way").unwrap();
    line.start(harness.recording(dispatch(0, 1, 11), "")).await;
    let mut message = [line.next().await.unwrap(), line.next().await.unwrap()];
    message.sort_by_key(|message| matches!(message, FromWorker::Lacking(_)));
    let [FromWorker::Report { sequence, report }, FromWorker::Lacking(true)] = message else {
        panic!("unexpected messages: {message:?}")
    };
    assert_eq!(report.outcome, Outcome::Returned);
    line.say(ToWorker::Recorded { sequence }).await;
    // Assigned before the leader learned of the shortage.
    line.start(harness.recording(dispatch(1, 1, 12), "")).await;
    std::fs::remove_file(&attempts).unwrap();
    assert_eq!(line.next().await, Some(FromWorker::Lacking(false)));
    assert_eq!(line.outcome().await, succeeded());
    assert_eq!(harness.written(), ["t1:1"]);
}

/// It is unknown whether the keeper received the order, so the attempt counts as started and lost.
/// Later attempts start normally.
#[tokio::test]
async fn attempt_is_lost_if_the_keeper_runs_out_of_descriptors() {
    let (harness, mut line) = Harness::registered(LONG).await;
    let keeper = keeper_in(&harness.worker_dir());
    let allow = |descriptors: usize| {
        let limit = [format!("--pid={keeper}"), format!("--nofile={descriptors}:4096")];
        assert!(Command::new("prlimit").args(limit).status().unwrap().success());
    };
    // The limit applies to descriptor numbers, so the lowest unused number leaves none free.
    let is_unused = |fd: &usize| std::fs::read_link(format!("/proc/{keeper}/fd/{fd}")).is_err();
    allow((0..4_096).find(is_unused).unwrap());
    line.start(harness.recording(dispatch(0, 1, 11), "")).await;
    assert_eq!(line.outcome().await, Outcome::Lost);
    allow(4_096);
    line.start(harness.recording(dispatch(1, 1, 12), "")).await;
    assert_eq!(line.outcome().await, succeeded());
    assert_eq!(harness.written(), ["t1:1"]);
}

#[tokio::test]
async fn two_workers_do_not_share_a_directory() {
    let (harness, _line) = Harness::registered(LONG).await;
    let refused = crate::Worker::start(harness.options()).err().unwrap();
    assert!(refused.to_string().starts_with("another worker is already running in"), "{refused}");
}
