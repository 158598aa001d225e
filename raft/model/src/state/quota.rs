//! Queries about the quotas of namespaces.
//!
//! A run beyond the quota of live runs is created and stays queued, so no scheduled time or event
//! is lost. Awaited child runs do not count, because their parents could otherwise never finish.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::state::State;
use crate::state::concurrency::RunKey;
use crate::state::handover::{find_blocker, is_idle, open_windows};
use crate::state::share::{Share, Shares};
use crate::types::id::RunId;
use crate::types::namespace::Namespace;
use crate::types::namespace_error::NamespaceError;
use crate::types::namespace_record::QuotaKind;
use crate::types::run::{Run, Trigger};
use crate::types::workflow::Action;

/// The current usage of a namespace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct NamespaceUsage {
    /// Running tasks, including remote jobs.
    pub slots: u64,
    /// Tasks that wait for a worker.
    pub queued_tasks: u64,
    /// Runs that have started and not finished, without the child runs that they wait for.
    pub live_runs: u64,
    /// Runs that wait for the quota of live runs.
    pub queued_runs: u64,
    /// Unfinished backfills and repairs. A request counts once with its dependents.
    pub backfills: u64,
}

fn counts_as_live(run: &Run) -> bool {
    !(run.is_awaited() || run.is_queued() || run.has_ended())
}

impl Share {
    pub(crate) fn has_room_for_run(&self) -> bool {
        self.quotas.live_runs.is_none_or(|limit| (self.active_runs.len() as u64) < limit)
    }
}

impl Shares {
    /// Must be called whenever a run starts, ends, or is queued, paused or resumed.
    pub(crate) fn index_run(&mut self, id: RunId, run: &Run) {
        let Some(key) = RunKey::of(run).filter(|_| !self.all.is_empty()) else { return };
        let Some(at) = self.position(run.workflow.namespace_str()) else { return };
        let share = &mut self.all[at];
        if share.quotas.live_runs.is_some() && counts_as_live(run) {
            share.active_runs.insert(id);
        } else {
            share.active_runs.remove(&id);
        }
        if run.waits_for_quota() && run.pause.is_none() {
            share.queued_runs.insert(key, id);
            self.with_queued_runs.insert(at);
        } else if share.queued_runs.remove(&key).is_some() && share.queued_runs.is_empty() {
            self.with_queued_runs.remove(&at);
        }
    }
}

impl State {
    /// Returns the usage of a namespace. Linear in the number of its live runs.
    #[must_use]
    pub fn namespace_usage(&self, namespace: &Namespace) -> NamespaceUsage {
        let share = self.all_shares().iter().find(|share| share.namespace == *namespace);
        let Some(share) = share else { return NamespaceUsage::default() };
        let runs = namespace.entries(&self.runs_of).flat_map(|(_, runs)| runs);
        let runs = runs.filter_map(|id| self.runs.get(id));
        let is_counted = !self.shares.all.is_empty();
        NamespaceUsage {
            slots: if is_counted { share.running } else { self.running_attempts().len() as u64 },
            queued_tasks: self.queue_of(share).len() as u64,
            live_runs: runs.filter(|run| counts_as_live(run)).count() as u64,
            queued_runs: share.queued_runs.len() as u64,
            backfills: self.backfills_in(namespace),
        }
    }

    /// Returns the number of runs that wait for a namespace's quota of live runs.
    #[must_use]
    pub fn runs_over_quota(&self, namespace: &str) -> usize {
        self.shares.position(namespace).map_or(0, |at| self.shares.all[at].queued_runs.len())
    }

    /// Checks that a namespace may start another backfill or repair.
    pub(crate) fn check_backfill_quota(&self, namespace: Namespace) -> Result<(), NamespaceError> {
        let limit = self.namespace(namespace.as_str()).and_then(|found| found.quotas.backfills);
        let reached = limit.filter(|limit| self.backfills_in(&namespace) >= *limit);
        reached.map_or(Ok(()), |limit| {
            Err(NamespaceError::QuotaExceeded { namespace, quota: QuotaKind::Backfills, limit })
        })
    }

    fn backfills_in(&self, namespace: &Namespace) -> u64 {
        let own = self.backfills.values().filter(|it| it.schedule.workflow.is_in(namespace));
        own.filter(|it| it.after.is_none() && !it.is_finished()).count() as u64
    }

    fn shares_with_queued_runs(&self) -> impl Iterator<Item = &Share> {
        self.shares.with_queued_runs.iter().filter_map(|&at| self.shares.all.get(at))
    }

    /// Returns the first queued run of a namespace whose quota has room.
    pub(crate) fn next_within_quota(&self) -> Option<RunId> {
        let share = self.shares_with_queued_runs().find(|share| share.has_room_for_run())?;
        share.queued_runs.values().next().copied()
    }

    /// Returns a queued run that must start beyond its quota: all live runs of its namespace only
    /// wait for other runs, and this run may be one of those or lead to one.
    pub(crate) fn next_beyond_quota(&self, tried: &BTreeSet<RunId>) -> Option<RunId> {
        let waits = |id| !open_windows(self, id).is_empty();
        let is_stalled = |&id: &RunId| {
            let is_ending = self.runs.get(&id).is_some_and(|run| run.is_ending());
            (is_ending || is_idle(self, id))
                && find_blocker(self, vec![id], &mut BTreeSet::new(), waits).is_some()
        };
        let has_waiters = !self.waiters.is_empty() || !self.gates.closed.is_empty();
        let mut stalled = self.shares_with_queued_runs().filter(|share| {
            has_waiters && !share.active_runs.is_empty() && share.active_runs.iter().all(is_stalled)
        });
        stalled.find_map(|share| {
            let is_queued = |id: RunId| {
                let key = self.runs.get(&id).and_then(|run| RunKey::of(run));
                key.is_some_and(|key| share.queued_runs.contains_key(&key)) && !tried.contains(&id)
            };
            let active = share.active_runs.iter().copied().collect();
            find_blocker(self, active, &mut BTreeSet::new(), is_queued).or_else(|| {
                let queued = share.queued_runs.values().filter(|id| !tried.contains(id));
                self.first_that_starts_runs(queued.copied())
            })
        })
    }

    /// Returns the first of `runs` after which other runs may start.
    fn first_that_starts_runs(&self, mut runs: impl Iterator<Item = RunId>) -> Option<RunId> {
        let mut seen = BTreeSet::new();
        runs.find(|id| {
            let Some(run) = self.runs.get(id) else { return false };
            let calls = || {
                let mut tasks = self.definition(run.definition).tasks.iter();
                tasks.any(|task| matches!(task.action, Action::Workflow(_)))
            };
            matches!(run.trigger, Trigger::Backfill { .. })
                || self.waiters.contains_key(&run.workflow)
                || self.run_triggers.contains_key(&run.workflow)
                || (seen.insert(run.definition) && calls())
        })
    }
}
