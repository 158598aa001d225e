//! Tests of tasks with `on_master_loss: continue`.

use std::fs;
use std::os::fd::AsFd as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use quorate_model::workflow::OnMasterLoss;
use quorate_model::{Containment, Dispatch, DurationMs, Epoch, Outcome};
use quorate_runtime::protocol::messages::{FromWorker, StartTask, ToWorker};

use super::fixture::*;
use super::processes::keeper_in;
use crate::keeper::{KeeperEvent, LASTING, LOCK, SOCKET, VERSION, encode};
use crate::sys;

/// Long enough to start a few tasks under it.
const SHORT: DurationMs = DurationMs(1_500);

fn lasting(start: StartTask) -> StartTask {
    StartTask { on_master_loss: OnMasterLoss::Continue, ..start }
}

/// Returns a task that runs `sleep token` in the background and succeeds once `file` exists.
fn until_there(dispatch: Dispatch, token: &str, file: &str) -> StartTask {
    let wait = format!("until [ -e {file} ]; do sleep 0.01; done");
    lasting(task(dispatch, &format!("sleep {token} & {wait}; echo '::output a=1'")))
}

/// Starts such a task, waits until it runs, and returns its sleep token.
async fn begin_lasting(line: &Connection, file: &str) -> String {
    let token = token();
    line.start(until_there(dispatch(0, 1, 11), &token, file)).await;
    until("it runs", || sleepers(&token).len() == 1).await;
    token
}

#[tokio::test]
async fn task_outlives_its_lease_and_is_reported_later() {
    for containment in Containment::ALL {
        let mut harness = Harness::new_with(SHORT, containment);
        let mut line = harness.register(None, 10).await;
        let (stays, ends, go) = (token(), token(), harness.path("go"));
        line.start(until_there(dispatch(0, 1, 11), &stays, &go)).await;
        line.start(task(dispatch(1, 1, 12), &format!("sleep {ends}"))).await;
        let have_begun = || sleepers(&stays).len() + sleepers(&ends).len() == 2;
        until("both run", have_begun).await;
        line.answers_renewals = false;
        while line.next().await.is_some() {}
        // There is no leader, so the first connections fail.
        while !sleepers(&ends).is_empty() {
            drop(harness.line().await);
        }
        drop((harness.line().await, harness.line().await));
        assert_eq!(sleepers(&stays).len(), 1, "{containment:?}: the task keeps running");

        let mut line = harness.registered_again(20).await;
        // The new leader resends the start request for the running attempt.
        line.start(until_there(dispatch(0, 1, 11), &stays, &go)).await;
        fs::write(&go, "").unwrap();
        let mut report = line.recorded().await;
        if report.task.index == 1 {
            assert_eq!(report.outcome, Outcome::Lost, "the lease was over");
            report = line.recorded().await;
        }
        assert_eq!((report.task.index, report.epoch), (0, Epoch(10)));
        assert!(matches!(report.outcome, Outcome::Succeeded { outputs: Some(_) }), "{report:?}");
        until("its background process is gone", || sleepers(&stays).is_empty()).await;
        // A new attempt starts under the new registration, in the same workspace.
        let next = Dispatch { epoch: Epoch(20), ..dispatch(2, 1, 21) };
        line.start(lasting(task(next, "[ ! -e left ] && touch left"))).await;
        assert_eq!(line.outcome().await, Outcome::Succeeded { outputs: None });
    }
}

/// A request under an earlier registration can only concern a `continue` task. Without a report,
/// the leader would wait for that task forever.
#[tokio::test]
async fn unknown_attempt_of_an_earlier_registration_is_reported() {
    let (mut harness, line) = Harness::registered(SHORT).await;
    drop(line);
    // The lease expires while no leader is reachable.
    let mut line = harness.registered_again(20).await;
    line.start(lasting(task(dispatch(0, 1, 11), "exit 9"))).await;
    assert_eq!(line.outcome().await, Outcome::Returned);
    // An earlier process may have begun this one.
    line.start(lasting(task(Dispatch { epoch: Epoch(5), ..dispatch(4, 1, 6) }, "exit 9"))).await;
    assert_eq!(line.outcome().await, Outcome::Lost);
    line.stop(dispatch(1, 1, 12)).await;
    assert_eq!(line.outcome().await, Outcome::Lost);
    // A request for a later registration or another worker is ignored.
    line.start(task(Dispatch { epoch: Epoch(30), ..dispatch(2, 1, 13) }, "exit 9")).await;
    line.start(task(Dispatch { epoch: Epoch(20), ..dispatch(3, 1, 14) }, "true")).await;
    let (_, report) = line.report().await;
    assert_eq!(report.task.index, 3);
}

/// The cluster counts the old worker's tasks as lost, or waits for an operator to confirm that.
#[tokio::test]
async fn new_worker_id_kills_the_old_workers_tasks() {
    let (mut harness, line) = Harness::registered(LONG).await;
    let token = begin_lasting(&line, "/nowhere").await;
    line.say(ToWorker::Refused { reason: "who?".to_owned(), forget_id: true }).await;
    let _line = harness.register(None, 20).await;
    assert_eq!(sleepers(&token), Vec::<u32>::new());
}

/// The leased keeper is briefly gone, together with its tasks. Orders for the lasting keeper must
/// still arrive.
#[tokio::test]
async fn stop_works_while_the_other_keeper_is_down() {
    let (harness, mut line) = Harness::registered(LONG).await;
    let token = begin_lasting(&line, "/nowhere").await;
    kill_keeper(&harness.worker_dir()).await;
    line.stop(dispatch(0, 1, 11)).await;
    assert_eq!(line.outcome().await, Outcome::Stopped);
    assert_eq!(sleepers(&token), Vec::<u32>::new());
}

/// The keepers are independent: losing one loses only its own tasks.
#[tokio::test]
async fn lost_keeper_does_not_affect_the_other() {
    let (harness, mut line) = Harness::registered(LONG).await;
    let (token, go) = (begin_lasting(&line, "/nowhere").await, harness.path("go"));
    line.start(task(dispatch(1, 1, 12), &format!("until [ -e {go} ]; do sleep 0.01; done"))).await;
    kill_keeper(&harness.worker_dir().join(LASTING)).await;
    let report = line.recorded().await;
    assert_eq!((report.task.index, report.outcome), (0, Outcome::Lost));
    assert_eq!(sleepers(&token), Vec::<u32>::new());
    line.start(lasting(task(dispatch(2, 1, 13), "true"))).await;
    assert_eq!(line.outcome().await, Outcome::Succeeded { outputs: None });
    fs::write(&go, "").unwrap();
    assert_eq!(line.outcome().await, Outcome::Succeeded { outputs: None });
}

/// The lasting keeper has no kill timer, so it can stay stopped indefinitely. When it continues, it
/// receives long-expired leases first and then starts tasks under the current one.
#[tokio::test]
async fn stopped_lasting_keeper_blocks_nothing_and_recovers() {
    let (harness, mut line) = Harness::registered(SHORT).await;
    let go = harness.path("go");
    begin_lasting(&line, &go).await;
    let keeper = keeper_in(&harness.worker_dir().join(LASTING));
    assert!(sys::signal_process(keeper, libc::SIGSTOP).unwrap());
    let begun = Instant::now();
    for token in 12.. {
        line.start(task(dispatch(1, 1, token), "true")).await;
        assert_eq!(line.outcome().await, Outcome::Succeeded { outputs: None });
        if begun.elapsed() > 2 * Duration::from_millis(SHORT.0) {
            break;
        }
    }
    assert!(sys::signal_process(keeper, libc::SIGCONT).unwrap());
    line.start(lasting(task(dispatch(2, 1, 9_999), "true"))).await;
    assert_eq!(line.outcome().await, Outcome::Succeeded { outputs: None });
    fs::write(&go, "").unwrap();
    assert!(matches!(line.outcome().await, Outcome::Succeeded { outputs: Some(_) }));
}

/// On a resume, the leader would resend the dead keeper's attempts, and they would run twice.
#[tokio::test]
async fn agent_does_not_resume_if_one_keeper_died() {
    let (mut harness, line) = Harness::registered(LONG).await;
    let token = begin_lasting(&line, "/nowhere").await;
    harness.worker.take().unwrap().detach().await;
    drop(line);
    kill_keeper(&harness.worker_dir().join(LASTING)).await;
    until("it is dead", || sleepers(&token).is_empty()).await;
    harness.start_worker();
    let mut line = harness.line().await;
    let message = line.next().await;
    assert!(matches!(message, Some(FromWorker::Register { last: Some(_), .. })), "{message:?}");
}

async fn kill_keeper(dir: &Path) {
    let pid = keeper_in(dir);
    assert!(sys::signal_process(pid, libc::SIGKILL).unwrap());
    let dir = dir.canonicalize().unwrap();
    until("it is gone", || !processes_with(dir.to_str().unwrap()).contains(&pid)).await;
}

/// The agent exits, the lease expires, the task finishes, and a later agent reports the result.
#[tokio::test]
async fn next_agent_reports_a_task_that_finished_after_the_lease() {
    let (mut harness, line) = Harness::registered(SHORT).await;
    let go = harness.path("go");
    let token = begin_lasting(&line, &go).await;
    harness.worker.take().unwrap().detach().await;
    drop(line);
    // The other keeper ends with the lease.
    let leased = keeper_in(&harness.worker_dir()).to_string();
    until("the lease has expired", || !is_alive(&leased)).await;
    assert_eq!(sleepers(&token).len(), 1);
    fs::write(&go, "").unwrap();
    until("it has ended", || sleepers(&token).is_empty()).await;
    harness.start_worker();
    let mut line = harness.registered_again(20).await;
    let report = line.recorded().await;
    assert!(matches!(report.outcome, Outcome::Succeeded { outputs: Some(_) }), "{report:?}");
    // A cluster that was restored from a backup still waits for the attempt, which must not run again.
    line.start(lasting(task(dispatch(0, 1, 11), "exit 9"))).await;
    assert_eq!(line.outcome().await, Outcome::Lost);
    line.stop(dispatch(0, 1, 11)).await;
    assert_eq!(line.outcome().await, Outcome::Lost);
    line.start(task(Dispatch { epoch: Epoch(20), ..dispatch(1, 1, 22) }, "true")).await;
    assert_eq!(line.report().await.1.task.index, 1);
}

/// Killing a node and deleting its directory must not leave a keeper waiting forever.
#[tokio::test]
async fn a_keeper_whose_directory_is_deleted_ends_with_its_tasks() {
    let (mut harness, line) = Harness::registered(SHORT).await;
    let go = harness.path("go");
    begin_lasting(&line, &go).await;
    let keeper = keeper_in(&harness.worker_dir().join(LASTING)).to_string();
    harness.worker.take().unwrap().detach().await;
    drop(line);
    fs::write(&go, "").unwrap();
    fs::remove_dir_all(harness.worker_dir()).unwrap();
    until("the keeper exits", || !is_alive(&keeper)).await;
}

/// After an upgrade that changes the keeper protocol, the agent cannot list an old lasting keeper's
/// tasks, and no lease would end them.
#[tokio::test]
async fn a_keeper_of_another_version_is_killed() {
    let dir = tempfile::tempdir().unwrap();
    let worker = dir.path().join("worker");
    let home = worker.join(LASTING);
    fs::create_dir_all(&home).unwrap();
    let program = this_program("tests::strange_keeper_subprocess");
    let mut command = Command::new(program.path);
    command.args(program.arguments).arg("--strange").arg(&home).stdout(Stdio::null());
    let mut strange = command.spawn().unwrap();
    until("it listens", || home.join(SOCKET).exists()).await;
    let (servers, mut lines) = lines();
    let _worker = crate::Worker::start(options(worker, servers)).unwrap();
    let mut line = tokio::time::timeout(PATIENCE, lines.recv()).await.unwrap().unwrap();
    assert!(matches!(line.next().await, Some(FromWorker::Register { last: None, .. })));
    let status = strange.try_wait().unwrap().expect("the keeper is dead before registration");
    assert!(!status.success());
}

/// Acts as a keeper with a different protocol version, and waits to be killed.
pub(super) fn run_incompatible_keeper(dir: &Path) {
    // The lock is what makes the next keeper wait for this one's death.
    let lock = fs::File::create(dir.join(LOCK)).unwrap();
    lock.lock().unwrap();
    let listener = sys::listen(dir, SOCKET).unwrap();
    let patience = i32::try_from(PATIENCE.as_millis()).unwrap();
    assert_eq!(sys::poll(&[sys::Poll::readable(listener.as_fd())], patience), [true]);
    let (agent, _) = sys::accept(listener.as_fd()).unwrap();
    let containment = Containment::Pidns;
    let welcome = KeeperEvent::Welcome {
        version: VERSION + 1,
        containment,
        term: None,
        abilities: Default::default(),
    };
    sys::send(agent.as_fd(), &encode(&welcome).unwrap(), &[]).unwrap();
    std::thread::sleep(PATIENCE);
}
