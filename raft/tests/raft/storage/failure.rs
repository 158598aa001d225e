//! Tests what the log acknowledges and preserves on a failing or full disk.

use std::sync::{Arc, mpsc};
use std::time::Duration;

use quorate_raft::sim_disk::{SimDisk, random};
use quorate_raft::store::wal::record::{Ballot, Position};
use quorate_raft::store::wal::{OpenError, Wal, WalError, WalOptions};

use crate::storage::model::{Model, Step};

/// A few frames per segment, so that segments are constantly created, sealed and deleted.
const SMALL: WalOptions = WalOptions { segment_bytes: 700, cache_bytes: 100 };

/// A generous timeout, even for the slowest machine.
const DEADLINE: Duration = Duration::from_secs(20);

fn open(disk: &SimDisk) -> Result<Wal, OpenError> {
    Wal::open(Arc::new(disk.clone()), SMALL)
}

/// A mix of all operations that spans several segments.
fn steps() -> Vec<Step> {
    let round = [
        Step::Vote,
        Step::Append(vec![40, 0, 80]),
        Step::Commit,
        Step::Append(vec![100]),
        Step::Truncate(1),
        Step::Append(vec![60, 200]),
        Step::Purge(3),
    ];
    round.iter().cycle().take(6 * round.len()).cloned().collect()
}

/// The outcome of running a sequence of steps.
struct Run {
    /// The initial model, then the model after each step.
    models: Vec<Model>,
    /// The length of the acknowledged prefix of the steps.
    acknowledged: usize,
    /// Whether a step failed.
    has_failed: bool,
}

/// Runs the steps in order until the log fails.
fn run(wal: &Wal, mut model: Model, steps: &[Step]) -> Run {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let mut run = Run { models: vec![model.visible()], acknowledged: 0, has_failed: false };
    for (at, step) in steps.iter().enumerate() {
        let ack = runtime.block_on(model.step(step, wal));
        run.models.push(model.visible());
        match ack.map(|ack| ack.recv()) {
            None => {}
            Some(Ok(Ok(()))) => run.acknowledged = at + 1,
            Some(Ok(Err(_)) | Err(_)) => {
                run.has_failed = true;
                break;
            }
        }
    }
    run
}

/// Asserts that a failed log acknowledges nothing and no longer touches the disk.
fn assert_dead(wal: Wal, disk: &SimDisk) {
    let fatal = wal.fatal();
    assert!(fatal.borrow().is_some());
    let tries = disk.tries();
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    runtime.block_on(async {
        let vote = Ballot { term: 99, node: 1, committed: false };
        assert!(matches!(wal.save_ballot(vote).await, Err(WalError::Failed(_))));
        assert!(wal.append(Vec::new(), |_| panic!("acknowledged")).await.is_err());
        assert!(wal.save_committed(Position { term: 1, node: 1, index: 0 }).await.is_err());
    });
    drop(wal);
    assert_eq!(disk.tries(), tries, "no disk operation may follow a failure");
}

/// Fails each write, sync, rename and deletion in turn. Nothing is acknowledged afterwards. No
/// acknowledged data is lost, whether power is cut at once or after the process has restarted on
/// the page cache.
#[test]
fn any_io_error_stops_writes_and_loses_nothing_acknowledged() {
    let healthy = SimDisk::default();
    drop(run(&open(&healthy).unwrap(), Model::default(), &steps()));
    let (tries, mut failures) = (healthy.tries(), 0);
    assert!(tries > 100, "{tries}");
    for failing in 1..=tries {
        let disk = SimDisk::default();
        disk.fail_try(failing);
        let first = match open(&disk) {
            Ok(wal) => {
                let first = run(&wal, Model::default(), &steps());
                // A background operation may fail after the last step.
                if first.has_failed {
                    failures += 1;
                    assert_dead(wal, &disk);
                }
                first
            }
            Err(OpenError::Io { .. }) => {
                failures += 1;
                Run { models: vec![Model::default()], acknowledged: 0, has_failed: true }
            }
            Err(error) => panic!("try {failing}: {error}"),
        };
        assert_durable(&disk, &first, &format!("try {failing} failed"));
        disk.fail_try(0);

        let wal = open(&disk).unwrap_or_else(|error| panic!("try {failing} failed: {error}"));
        let found = Model::of(&wal);
        assert!(first.models[first.acknowledged..].contains(&found), "try {failing} failed");
        let second = run(&wal, found, &[Step::Append(vec![50]), Step::Vote, Step::Append(vec![9])]);
        assert_eq!((second.acknowledged, second.has_failed), (3, false), "try {failing} failed");
        assert_durable(&disk, &second, &format!("try {failing} failed, and the node came back"));
    }
    assert!(failures > tries / 2, "{failures} of {tries} were seen by a step");
}

/// Asserts that a power cut now preserves everything acknowledged.
#[track_caller]
fn assert_durable(disk: &SimDisk, run: &Run, when: &str) {
    for image in disk.cut_at(disk.time(), &mut random(disk.time() as u64)) {
        let wal = open(&SimDisk::new(image)).unwrap_or_else(|error| panic!("{when}: {error}"));
        let found = Model::of(&wal);
        assert!(run.models[run.acknowledged..].contains(&found), "{when}: {found:?}");
    }
}

/// An entry corrupted on disk is never returned, and the log fails.
#[test]
fn reading_corrupt_entry_fails_the_log() {
    let disk = SimDisk::default();
    let wal = open(&disk).unwrap();
    let written = run(&wal, Model::default(), &[Step::Append(vec![100; 4])]);
    assert_eq!((written.acknowledged, written.has_failed), (1, false));
    assert_eq!(wal.read(0..1, usize::MAX).unwrap().len(), 1);
    disk.spoil();
    let refused = wal.read(0..1, usize::MAX).unwrap_err();
    assert!(wal.fatal().borrow().as_deref() == Some(refused.to_string().as_str()), "{refused}");
    assert_dead(wal, &disk);
}

#[test]
fn writes_wait_on_full_disk_and_then_resume() {
    let disk = SimDisk::default();
    let wal = open(&disk).unwrap();
    let before = run(&wal, Model::default(), &steps());
    assert!(!before.has_failed);
    let mut model = Model::of(&wal);
    disk.fill(true);
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let mut waiting = Vec::new();
    for _ in 0..20 {
        waiting.extend(runtime.block_on(model.step(&Step::Append(vec![100]), &wal)));
    }
    let last = waiting.pop().unwrap();
    // Only the appends that fit in the segment's remaining space are acknowledged.
    let early = waiting.iter().filter(|one| matches!(one.try_recv(), Ok(Ok(())))).count();
    assert!(early < 10, "{early} of 19 in a segment of 700 bytes");
    let pending = last.recv_timeout(Duration::from_millis(300));
    assert_eq!(pending.unwrap_err(), mpsc::RecvTimeoutError::Timeout);
    assert!(wal.fatal().borrow().is_none(), "a full disk is not a failure");
    for image in disk.cut_at(disk.time(), &mut random(7)) {
        let found = Model::of(&open(&SimDisk::new(image)).unwrap());
        assert!(found.entries.len() < model.entries.len());
    }

    disk.fill(false);
    last.recv_timeout(DEADLINE).unwrap().unwrap();
    drop(wal);
    assert_eq!(Model::of(&open(&disk).unwrap()), model.visible());
}

#[test]
fn closing_the_log_stops_waiting_for_space() {
    let disk = SimDisk::default();
    let wal = open(&disk).unwrap();
    disk.fill(true);
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let mut model = Model::default();
    let ack = runtime.block_on(model.step(&Step::Append(vec![2000]), &wal)).unwrap();
    drop(wal);
    assert!(ack.recv().unwrap().is_err(), "it is not acknowledged");
    assert_eq!(Model::of(&open(&disk).unwrap()).last, None);
}
