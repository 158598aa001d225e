//! Offline verification: replays a stopped node's log and checks invariants along the way.
//!
//! The checks look at the results of each entry, not at the commands: every run that an entry
//! touched is compared with its previous value. A bug in a command is therefore caught by rules
//! that share no code with it. Verification needs a copy of the data directory, because opening a
//! log repairs writes that a crash left incomplete.

mod replay;
mod scheduled_times;

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use quorate_model::{LogIndex, Run, Task};
use serde::Serialize;

use crate::error::OpenError;
use crate::store::history::{History, HistoryQuery, LIST_RUNS_MAX};
use crate::store::identity::Identity;
use crate::store::log_store::LogStore;
use crate::store::snapshot::{SnapshotReader, SnapshotStore};
use crate::store::wal::WalOptions;
use replay::{Base, Replay};

/// The most violations to report. Further ones add no information.
const VIOLATIONS_MAX: usize = 100;

/// Counts of what was checked, and the violations found.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct VerifyReport {
    /// The id of the node that owns the directory.
    pub node: u64,
    /// The id of its cluster.
    pub cluster: String,
    /// The index after which the replay started: that of a snapshot, or 0.
    pub base: u64,
    /// The last replayed entry. It is known to be committed.
    pub last: u64,
    /// Entries after `--from`, each checked to follow its predecessor in index and term.
    pub entries: u64,
    /// Requests in those entries.
    pub requests: u64,
    /// Requests that were rejected or answered from the idempotency cache.
    pub without_effect: u64,
    /// Requests without effect that referred to a superseded attempt or registration.
    pub superseded: u64,
    /// Assignments, each checked to have a unique fencing token and no concurrent attempt.
    pub assignments: u64,
    /// Attempt results, each checked to be recorded once.
    pub ends: u64,
    /// Task transitions, each checked against the life cycle.
    pub changes: u64,
    /// Scheduled times, each checked to be decided once.
    pub instants: u64,
    /// Runs that finished during the replay.
    pub runs_ended: u64,
    /// Snapshots that match the replayed state at their index.
    pub snapshots: u64,
    /// Finished runs in the history whose records were checked.
    pub history_runs: u64,
    /// The digest of the state at `last`, as in `GET /v1/cluster?hash=true`.
    pub hash: String,
    /// The violations found. Empty if verification passed.
    pub faults: Vec<String>,
}

impl VerifyReport {
    fn fault(&mut self, message: String) {
        if self.faults.len() < VIOLATIONS_MAX {
            self.faults.push(message);
        }
    }
}

/// Verifies a copy of a data directory: the entries after `from`, or all that can be replayed.
/// Blocks.
///
/// # Errors
///
/// Fails if the directory has no node, if its files fail the startup checks, or if the log does
/// not reach back to `from`.
pub fn verify(copy: &Path, from: Option<u64>) -> Result<VerifyReport, OpenError> {
    let refused = |error: &dyn std::error::Error| OpenError::Refused(error.to_string());
    let identity = Identity::open(copy).map_err(|error| refused(&error))?;
    let identity = identity
        .ok_or_else(|| OpenError::Refused(format!("no node data found in {}", copy.display())))?;
    let log = LogStore::open_as(&identity, WalOptions::default());
    let log = log.map_err(|error| refused(&error))?;
    let storage = |error: io::Error| OpenError::Storage(error.to_string());
    let bases = load_bases(copy).map_err(storage)?;
    let chosen = choose_base(&bases, log.purged(), from)?;
    let mut replay = Replay::new(chosen, from.unwrap_or(0));
    replay.report.node = identity.node();
    replay.report.cluster = identity.cluster().to_string();
    let newest = bases.iter().map(|base| base.index).max().unwrap_or(0);
    let end = log.committed().unwrap_or(0).max(newest);
    replay.entries(&log, end, &bases).map_err(storage)?;
    let (mut report, pruned) = replay.finish();
    let history = History::open(&copy.join("history"));
    let history = history.map_err(|error| OpenError::Storage(error.to_string()))?;
    check_history(&history, &pruned, &mut report)
        .map_err(|error| OpenError::Storage(error.to_string()))?;
    Ok(report)
}

/// The states that a replay can start from or compare with: all snapshots, newest first, and then
/// the empty state.
fn load_bases(dir: &Path) -> io::Result<Vec<Base>> {
    let mut bases = Vec::new();
    for (index, file) in SnapshotStore::open(&dir.join("snapshots"))?.list()? {
        let mut reader = SnapshotReader::open(&file)?;
        let state = reader.state()?;
        reader.end()?;
        bases.push(Base { index: index.0, state });
    }
    bases.push(Base::default());
    Ok(bases)
}

/// Picks the oldest base that the log reaches or, given `from`, the newest one at or before it.
fn choose_base(bases: &[Base], purged: Option<u64>, from: Option<u64>) -> Result<&Base, OpenError> {
    let reached = |base: &&Base| base.index >= purged.unwrap_or(0);
    let oldest = bases.iter().rfind(reached).ok_or_else(|| {
        OpenError::Refused("no readable snapshot reaches the start of the log".into())
    })?;
    let Some(from) = from else { return Ok(oldest) };
    bases.iter().filter(reached).find(|base| base.index <= from).ok_or_else(|| {
        OpenError::Refused(format!(
            "the log only goes back to entry {}; pass --from {0}",
            oldest.index
        ))
    })
}

/// Checks that every run in the history has a valid record, and that no pruned run is still there.
fn check_history(
    history: &History,
    pruned: &BTreeMap<quorate_model::RunId, quorate_model::LogIndex>,
    report: &mut VerifyReport,
) -> Result<(), crate::error::HistoryError> {
    history.check()?;
    if history.is_missing_runs()? {
        report.fault("the history is incomplete; start the node to repair it".to_owned());
        return Ok(());
    }
    // A crash may lose the prunes after this index. The next start repeats them.
    let durable = history.durable()?;
    let mut before = None;
    loop {
        let children = true;
        let query =
            HistoryQuery { before, children, limit: LIST_RUNS_MAX, ..HistoryQuery::default() };
        let page = history.list(&query)?;
        let Some(last) = page.last() else { return Ok(()) };
        before = Some((last.run.created.at, last.id));
        for retired in &page {
            report.history_runs += 1;
            if pruned.get(&retired.id).is_some_and(|&index| index <= durable) {
                report.fault(format!("run {} was pruned but is still in the history", retired.id));
            }
            let faults = run_faults(&retired.run, true);
            faults.for_each(|message| report.fault(format!("run {}: {message}", retired.id)));
        }
    }
}

/// Checks the record of a run in isolation.
fn run_faults(run: &Run, is_finished: bool) -> impl Iterator<Item = String> + '_ {
    let is_unfinished = is_finished && run.end().is_none();
    let tasks = run.tasks.iter().enumerate();
    let faults = tasks.flat_map(move |(position, task)| {
        let faults = task_faults(task, is_finished).into_iter();
        faults.map(move |message| format!("task {position}: {message}"))
    });
    is_unfinished
        .then(|| "left the live state without finishing".to_owned())
        .into_iter()
        .chain(faults)
}

/// Checks the record of a task in isolation: attempts do not overlap, each has one outcome, and at
/// most one succeeded.
fn task_faults(task: &Task, is_finished: bool) -> Vec<String> {
    let mut faults = Vec::new();
    if is_finished && task.end().is_none() {
        faults.push("unfinished although its run has finished".to_owned());
    }
    for record in &task.attempts {
        // One entry can both assign an attempt and end the lease of its worker.
        if record.ended.index.0 < record.token.0 {
            faults.push(format!(
                "{} ended at entry {} but was assigned at entry {}",
                record.attempt, record.ended.index, record.token
            ));
        }
    }
    for (one, next) in task.attempts.iter().zip(task.attempts.iter().skip(1)) {
        if next.token.0 < one.ended.index.0 || next.attempt <= one.attempt {
            faults.push(format!(
                "{} was assigned at entry {} before {} ended at entry {}",
                next.attempt, next.token, one.attempt, one.ended.index
            ));
        }
    }
    if let (Some(last), Some(flight)) = (task.attempts.last(), task.running_attempt())
        && (flight.token.0 < last.ended.index.0 || flight.attempt <= last.attempt)
    {
        faults.push(format!(
            "{} is still running although the later {} has ended",
            flight.attempt, last.attempt
        ));
    }
    let succeeded = task
        .attempts
        .iter()
        .filter(|record| matches!(record.outcome, quorate_model::Outcome::Succeeded { .. }))
        .count();
    let task_succeeded = task.end() == Some(quorate_model::TaskEnd::Succeeded);
    if succeeded > usize::from(task_succeeded) {
        faults.push(format!("{succeeded} attempts succeeded but the task is {}", task.status));
    }
    faults
}

/// Prefixes a message with the log index.
fn at(index: LogIndex, message: &str) -> String {
    format!("entry {index}: {message}")
}

#[cfg(test)]
mod tests {
    use quorate_model::{LogIndex, RunId};

    use super::*;
    use crate::store::history::tests::store_runs;

    #[test]
    fn pruned_run_is_a_violation_only_once_the_prune_is_durable() {
        let dir = tempfile::tempdir().unwrap();
        let history = History::open(dir.path()).unwrap();
        store_runs(&history, 1);
        history.checkpoint(LogIndex(5)).unwrap();
        for (index, faults) in [(5, 1), (6, 0)] {
            let pruned = [(RunId(uuid::Uuid::from_u128(1)), LogIndex(index))].into();
            let mut report = VerifyReport::default();
            check_history(&history, &pruned, &mut report).unwrap();
            assert_eq!(report.faults.len(), faults, "{:?}", report.faults);
        }
    }
}
