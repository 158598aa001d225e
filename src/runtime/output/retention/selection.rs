//! Selects the run directories to remove, from their sizes and the cluster's verdicts.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use quorate_model::{Name, Namespace, RunId};
use quorate_raft::DiskUsage;

use super::{FileLimits, Part, Verdict, shares};

/// When less than two tenths of the disk is free, run files are limited to one tenth. This acts
/// before a node stops accepting new work, at one tenth free.
const DISK_PART: u64 = 10;

/// The most finished runs in a store: as many as a file system can list in about a second.
pub(super) const RUNS_MAX: usize = 200_000;

/// A run's directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Measured {
    pub(super) id: RunId,
    pub(super) path: PathBuf,
    pub(super) changed: SystemTime,
    pub(super) bytes: u64,
    /// The part that has already been removed.
    pub(super) removed: Option<Part>,
}

/// Why files of a run are removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Removal {
    Deleted,
    /// One part is too old, or both are.
    Expired(Option<Part>),
    WorkflowFull,
    NamespaceFull,
    StoreFull,
}

impl Removal {
    /// Returns the part to remove, or `None` for the whole directory.
    pub(super) fn part(self) -> Option<Part> {
        if let Self::Expired(part) = self { part } else { None }
    }

    pub(super) fn reason(self) -> &'static str {
        match self {
            Self::Deleted => "the run was deleted",
            Self::Expired(None) => "logs and artifacts reached their age limit",
            Self::Expired(Some(Part::Logs)) => "logs reached their age limit",
            Self::Expired(Some(Part::Artifacts)) => "artifacts reached their age limit",
            Self::WorkflowFull => "the workflow reached its size limit",
            Self::NamespaceFull => "the namespace reached its quota of stored bytes",
            Self::StoreFull => "the folder reached its size limit or its limit on runs",
        }
    }
}

/// Lowers the size limit if the disk is nearly full.
pub(super) fn fit(bytes_max: u64, disk: DiskUsage) -> u64 {
    let part = disk.bytes_total / DISK_PART;
    if disk.bytes_free < 2 * part { bytes_max.min(part) } else { bytes_max }
}

/// Returns the removals that are due. Runs that are in use count towards no limit.
pub(super) fn select(
    runs: Vec<(Measured, Verdict)>,
    bytes_max: u64,
    now: SystemTime,
) -> Vec<(Measured, Removal)> {
    let (mut due, mut finished) = (Vec::new(), Vec::new());
    for (run, verdict) in runs {
        match verdict {
            Verdict::InUse => {}
            Verdict::Deleted => due.push((run, Removal::Deleted)),
            Verdict::Finished(limits) => {
                let unchanged = || now.duration_since(run.changed).unwrap_or_default();
                let age = limits.age.map_or_else(unchanged, |age| Duration::from_millis(age.0));
                finished.push((age, run, limits));
            }
        }
    }
    // Newest first, so that the oldest runs are the ones beyond a size limit.
    finished.sort_unstable_by_key(|(age, run, _)| (*age, std::cmp::Reverse(run.id)));
    let (mut usage, mut kept) = (Usage::default(), Vec::new());
    let mut quotas: BTreeMap<Namespace, (u64, Vec<usize>)> = BTreeMap::new();
    for (age, run, limits) in finished {
        let removal = match expired(age, &limits) {
            Some(Removal::Expired(part)) if part.is_some() && part == run.removed => None,
            removal => removal,
        };
        let is_too_large = limits.namespace_bytes.is_some_and(|limit| run.bytes > limit);
        let removal = removal.or_else(|| is_too_large.then_some(Removal::NamespaceFull));
        // A run that loses a part now is counted at the next sweep, with its smaller size.
        match removal.or_else(|| usage.add(run.bytes, limits.quota.clone(), bytes_max)) {
            Some(removal) => due.push((run, removal)),
            None => {
                let workflow = limits.quota.map(|(workflow, _)| workflow);
                if let Some((workflow, limit)) = workflow.as_ref().zip(*limits.namespace_bytes) {
                    let quota = quotas.entry(workflow.namespace());
                    quota.or_insert_with(|| (limit, Vec::new())).1.push(kept.len());
                }
                kept.push((run, workflow));
            }
        }
    }
    let mut excess = BTreeSet::new();
    for (limit, positions) in quotas.values() {
        let sizes = positions.iter().map(|&at| (kept[at].1.as_ref(), kept[at].0.bytes));
        excess.extend(shares::excess(sizes, *limit).into_iter().map(|at| positions[at]));
    }
    due.extend(extract(&mut kept, &excess).map(|run| (run, Removal::NamespaceFull)));
    evict(&mut kept, |run| run.bytes, bytes_max, &mut due);
    evict(&mut kept, |_| 1, RUNS_MAX as u64, &mut due);
    due
}

/// Moves runs from `kept`, which is sorted newest first, to `due` until their sizes fit `limit`.
fn evict(
    kept: &mut Vec<(Measured, Option<Name>)>,
    size: fn(&Measured) -> u64,
    limit: u64,
    due: &mut Vec<(Measured, Removal)>,
) {
    let sizes = kept.iter().map(|(run, workflow)| (workflow.as_ref(), size(run)));
    let excess = BTreeSet::from_iter(shares::excess(sizes, limit));
    due.extend(extract(kept, &excess).map(|run| (run, Removal::StoreFull)));
}

/// Removes the runs at the `excess` positions.
fn extract(
    kept: &mut Vec<(Measured, Option<Name>)>,
    excess: &BTreeSet<usize>,
) -> impl Iterator<Item = Measured> {
    let mut positions = 0..;
    let evicted =
        kept.extract_if(.., move |_| positions.next().is_some_and(|at| excess.contains(&at)));
    evicted.map(|(run, _)| run)
}

fn expired(age: Duration, limits: &FileLimits) -> Option<Removal> {
    let is_past = |limit: u64| age > Duration::from_millis(limit);
    match (is_past(limits.log_age.0), is_past(limits.artifact_age.0)) {
        (true, true) => Some(Removal::Expired(None)),
        (true, false) => Some(Removal::Expired(Some(Part::Logs))),
        (false, true) => Some(Removal::Expired(Some(Part::Artifacts))),
        (false, false) => None,
    }
}

/// The total of the runs that were counted so far.
#[derive(Default)]
struct Usage {
    by_workflow: BTreeMap<Name, u64>,
}

impl Usage {
    /// Counts a run, and returns the limit that the total then exceeds.
    fn add(&mut self, bytes: u64, quota: Option<(Name, u64)>, bytes_max: u64) -> Option<Removal> {
        // A run that is too large by itself is not counted, or it would displace all older runs.
        if quota.as_ref().is_some_and(|(_, quota)| bytes > *quota) {
            return Some(Removal::WorkflowFull);
        } else if bytes > bytes_max {
            return Some(Removal::StoreFull);
        }
        if let Some((workflow, quota)) = quota {
            let used = self.by_workflow.entry(workflow).or_default();
            *used += bytes;
            if *used > quota {
                return Some(Removal::WorkflowFull);
            }
        }
        None
    }
}
