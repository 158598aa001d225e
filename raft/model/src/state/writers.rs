//! One writer per date: the runs that do the same work for a date take turns.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{RangeBounds, RangeInclusive};

use xxhash_rust::xxh3::xxh3_64;

use crate::format::Feature;
use crate::state::State;
use crate::types::id::{Json, Name, RunId, UnixMs};
use crate::types::run::Run;
use crate::types::workflow::Definition;

/// The workflow, the logical date, the digest of the values and the sequence number of a run.
pub(crate) type WriterKey = (Name, UnixMs, u64, u64);

/// The unfinished runs that claim their date. The first of each line works, and each other run
/// waits for the one before it. A run that counts for the date passes those that do not, such as
/// the calls of another namespace.
pub(crate) type Writers = BTreeMap<WriterKey, RunId>;

/// Digests the parameters and variables of a run, and the environment that a parent passes to it.
/// A default is left out, so that a new version with other defaults does the same work.
pub(crate) fn values_digest(
    (definition, params): (&Definition, &Json),
    vars_hash: Option<u64>,
    env: &BTreeMap<String, String>,
) -> u64 {
    let mut params = params.value();
    if let Some(given) = params.as_object_mut() {
        let default = |name: &str| Some(definition.params.get(name)?.default.as_ref()?.value());
        given.retain(|name, value| default(name).as_ref() != Some(value));
    }
    xxh3_64(&serde_json::to_vec(&(params, vars_hash, env)).unwrap_or_default())
}

pub(crate) fn key(run: &Run) -> Option<WriterKey> {
    let turn = run.turn.as_ref()?;
    Some((run.workflow.clone(), run.logical_time, (*turn.date_claim)?, turn.number))
}

/// Returns the keys of the runs with the same date and values.
pub(crate) fn line(workflow: &Name, at: UnixMs, values: u64) -> RangeInclusive<WriterKey> {
    (workflow.clone(), at, values, 0)..=(workflow.clone(), at, values, u64::MAX)
}

impl State {
    /// Returns the runs in a part of a line for which another run must wait, the last first.
    pub(crate) fn writers_for(
        &self,
        is_guest: bool,
        keys: impl RangeBounds<WriterKey>,
    ) -> impl Iterator<Item = RunId> {
        let all = self.writers.range(keys).rev().map(|(_, &id)| id);
        all.filter(move |id| is_guest || self.runs[id].standing().is_seen())
    }

    /// Returns the runs for which a live run must wait, the nearest first.
    pub(crate) fn writers_ahead(&self, id: RunId) -> impl Iterator<Item = RunId> {
        let own = self.runs.get(&id).and_then(|run| Some((key(run)?, run.standing().is_seen())));
        own.into_iter().flat_map(|(own, counts)| {
            let first = line(&own.0, own.1, own.2).into_inner().0;
            self.writers_for(!counts, first..own)
        })
    }

    /// Returns the unfinished runs of a run's date that have other values, and so run beside it.
    pub fn other_writers(&self, id: RunId) -> impl Iterator<Item = RunId> {
        let own = self.runs.get(&id).and_then(|run| Some((key(run)?, run.vars_hash())));
        own.into_iter().flat_map(move |((workflow, at, values, _), vars_hash)| {
            let all = (workflow.clone(), at, 0, 0)..=(workflow, at, u64::MAX, u64::MAX);
            let others = self.writers.range(all).filter(move |(key, _)| key.2 != values);
            let is_alike = move |id: &RunId| {
                self.runs
                    .get(id)
                    .is_some_and(|run| run.vars_hash() == vars_hash && run.standing().is_seen())
            };
            others.map(|(_, &id)| id).filter(is_alike)
        })
    }

    /// Returns the started runs with a run's date and values that it does not wait for.
    pub fn guest_writers(&self, id: RunId) -> impl Iterator<Item = RunId> {
        let own = self.runs.get(&id).filter(|run| run.standing().is_seen());
        let lines =
            own.and_then(|run| key(run)).map(|(name, at, values, _)| line(&name, at, values));
        let all = lines.into_iter().flat_map(|line| self.writers.range(line).map(|(_, &id)| id));
        all.filter(|id| {
            !self.runs[id].standing().is_seen() && self.runs[id].waits_for_writer().is_none()
        })
    }

    /// Whether a child run of `parent` may wait for the runs of a line. Runs that one workflow
    /// starts together overlap on purpose, and a preempted run may itself be waiting for `parent`.
    pub(crate) fn may_wait_in(&self, parent: RunId, line: RangeInclusive<WriterKey>) -> bool {
        let root = |id| self.self_and_ancestors(id).last().map(|(root, _)| root);
        let mut open: Vec<_> = self.writers.range(line).map(|(_, &id)| id).collect();
        if open.iter().any(|&id| root(id) == root(parent) || self.is_within_preempted(id)) {
            return false;
        }
        // Workflows that call each other can each be next in the other's line.
        let mut seen = BTreeSet::new();
        while let Some(id) = open.pop().filter(|_| self.has(Feature::Turns)) {
            if seen.insert(id) {
                open.extend(self.children_of(id));
                open.extend(self.runs.get(&id).and_then(|run| run.waits_for_writer()));
            }
        }
        !seen.contains(&parent)
    }

    /// The index has every unfinished run with a claim, and each waits for the one before it.
    pub(super) fn check_writers(&self) -> Result<(), String> {
        let open = self.runs.iter().filter(|(_, run)| !run.has_ended());
        let expected: Writers = open.filter_map(|(&id, run)| Some((key(run)?, id))).collect();
        if expected != *self.writers {
            return Err(format!("the writers should be {expected:?}, not {:?}", self.writers));
        }
        for id in expected.values() {
            let (run, before) = (&self.runs[id], self.writers_ahead(*id).next());
            if !run.is_ending() && run.waits_for_writer() != before {
                return Err(format!("run {id} should wait for {before:?}"));
            }
        }
        Ok(())
    }
}
