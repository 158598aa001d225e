//! Dates whose runs do separate work, so that the success of one must not hide another's failure.
//!
//! Parameters alone do not show this, because a rerun may correct one. The workflow file does: it
//! has schedules with different parameters, or one run calls a sub-workflow several times.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use xxhash_rust::xxh3::xxh3_64;

use crate::types::date::{Date, DateState};
use crate::types::date_record::RunRecord;
use crate::types::id::{Json, Name, RunId, UnixMs};
use crate::types::run::RunEnd;
use crate::types::workflow::{Definition, ScheduleDefinition};

impl Date {
    /// Combines the runs of the part that is in the worst state. `due` names the schedules that
    /// have this time.
    pub(super) fn worst_part(at: UnixMs, runs: Vec<RunRecord>, due: &[Name]) -> Self {
        let date = Self::worst_schedule(at, &runs, due).unwrap_or_else(|| Self::combine(at, runs));
        let Some(failed) = failed_call(&date.runs).filter(|_| date.state == DateState::Succeeded)
        else {
            return date;
        };
        let (mut runs, schedule) = (date.runs, date.schedule);
        let parent = runs[failed].sibling_call.map(|call| call.run);
        for (at, run) in runs.iter_mut().enumerate() {
            let is_sibling = run.sibling_call.map(|call| call.run) == parent;
            run.is_ignored = at > failed || (at < failed && is_sibling);
        }
        Self { schedule, ..Self::combine(at, runs) }
    }

    /// Among equals, the oldest results are the first to become stale.
    fn worst_schedule(at: UnixMs, runs: &[RunRecord], due: &[Name]) -> Option<Self> {
        let known = &runs.iter().max_by_key(|run| run.version)?.outline.schedules;
        if known.is_empty() {
            return None;
        }
        let names = schedules(runs);
        let part = |name: &Name| {
            let mut runs = runs.to_vec();
            for (run, own) in runs.iter_mut().zip(&names) {
                run.is_ignored = own.is_some_and(|own| own != name && known.contains(own));
            }
            Self { schedule: Some(name.clone()), ..Self::combine(at, runs) }
        };
        let (begun, others): (Vec<_>, Vec<_>) =
            known.iter().partition(|it| names.contains(&Some(it)));
        let order = |date: &Self| (date.state, date.newest().map(|run| run.created.index));
        let worst = begun.into_iter().map(part).min_by_key(order)?;
        let is_done = |date: &Self| date.state == DateState::Succeeded;
        let absent = others.into_iter().filter(|name| is_done(&worst) && due.contains(name));
        Some(absent.map(part).find(|date| !is_done(date)).unwrap_or(worst))
    }

    /// Returns the failed run whose result a new run with other `params` would replace, although it
    /// may do other work.
    #[must_use]
    pub fn failure_hidden_by(&self, params: &Json) -> Option<RunId> {
        let failed = self.newest().filter(|run| {
            let has_parts = !self.outline.schedules.is_empty() || run.sibling_call.is_some();
            self.state == DateState::Failed && !has_parts
        })?;
        (failed.params_hash != xxh3_64(params.as_str().as_bytes())).then_some(failed.run)
    }

    /// Returns the schedules for which the date has runs.
    #[must_use]
    pub fn run_schedules(&self) -> BTreeSet<&Name> {
        schedules(&self.runs).into_iter().flatten().collect()
    }

    /// Returns the date without the runs of other schedules.
    #[must_use]
    pub fn of_schedule(&self, name: &Name) -> Self {
        let runs = self.runs.iter().zip(schedules(&self.runs));
        let own = runs.filter(|(_, own)| own.is_none_or(|own| own == name));
        let date = Self::fold(self.at, own.map(|(run, _)| run.clone()).collect());
        Self { schedule: Some(name.clone()), ..date }
    }
}

/// The parameters that the runs of a date had, by version and variables: all, and the newest.
pub(super) struct Work(BTreeMap<(u32, Option<u64>), (BTreeSet<u64>, u64)>);

impl Work {
    /// The runs must be sorted oldest first.
    pub(super) fn of<'r>(runs: impl Iterator<Item = &'r RunRecord>) -> Self {
        let mut work = Self(BTreeMap::new());
        for run in runs {
            let (all, newest) = work.0.entry((run.version, run.vars_hash)).or_default();
            all.insert(run.params_hash);
            *newest = run.params_hash;
        }
        work
    }

    /// Whether two runs do the same work. A new version may add a parameter or change a default, so
    /// its run continues the newest run of an older version, unless one has the same parameters.
    pub(super) fn is_same(&self, one: &RunRecord, other: &RunRecord) -> bool {
        let (old, new) = if one.version < other.version { (one, other) } else { (other, one) };
        let continues = |(all, newest): &(BTreeSet<u64>, u64)| {
            let is_next = match (&old.schedule, &new.schedule) {
                (Some(then), Some(now)) if !new.outline.schedules.is_empty() => then == now,
                _ => *newest == old.params_hash,
            };
            is_next && !all.contains(&new.params_hash)
        };
        old.vars_hash == new.vars_hash
            && (old.params_hash == new.params_hash
                || self.0.get(&(old.version, old.vars_hash)).is_some_and(continues))
    }
}

/// Returns the first run of each run's chain of reruns. The runs must be sorted oldest first.
pub(crate) fn originals(runs: &[RunRecord]) -> Vec<&RunRecord> {
    let mut known = BTreeMap::new();
    let all = runs.iter().map(|run| {
        let original = run.rerun_of.and_then(|of| known.get(&of).copied()).unwrap_or(run);
        known.insert(run.run, original);
        original
    });
    all.collect()
}

/// Returns the schedule whose work each run does. A run without one counts for all.
fn schedules(runs: &[RunRecord]) -> Vec<Option<&Name>> {
    let all = runs.iter().zip(originals(runs));
    all.map(|(run, first)| run.schedule.as_ref().or(first.schedule.as_ref())).collect()
}

/// Returns the position of a call that failed, among those of the last parent that made several,
/// unless a later run has repeated it.
fn failed_call(runs: &[RunRecord]) -> Option<usize> {
    let parent = runs.iter().rev().find_map(|run| *run.sibling_call)?.run;
    let (mut calls, mut params) = (BTreeSet::new(), BTreeSet::new());
    runs.iter().rposition(|run| match run.sibling_call.filter(|call| call.run == parent) {
        Some(call) => {
            let has_failed = run.ended.is_some_and(|(end, _)| end != RunEnd::Succeeded);
            calls.insert(call) && run.counts() && has_failed && !params.contains(&run.params_hash)
        }
        None => {
            params.extend(run.counts().then_some(run.params_hash));
            false
        }
    })
}

impl Definition {
    /// Whether two schedules may run for the same time with different parameters.
    pub(crate) fn has_separate_schedules(&self) -> bool {
        self.schedules.windows(2).any(|pair| pair[0].params != pair[1].params)
    }

    /// Returns the one schedule that gives its runs these parameters, if the schedules differ.
    pub(crate) fn schedule_with(&self, params: &Json) -> Option<&Name> {
        if !self.has_separate_schedules() {
            return None;
        }
        let set: Vec<Value> = self.schedules.iter().map(|spec| spec.params.value()).collect();
        let names: BTreeSet<_> =
            set.iter().filter_map(Value::as_object).flatten().map(|it| it.0).collect();
        let used = params.value();
        let matches = |(_, own): &(&ScheduleDefinition, &Value)| {
            names.iter().all(|&name| {
                let default = || Some(self.params.get(name.as_str())?.default.as_ref()?.value());
                own.get(name).cloned().or_else(default).as_ref() == used.get(name)
            })
        };
        let mut found = self.schedules.iter().zip(&set).filter(matches);
        let (first, _) = found.next()?;
        found.all(|(other, _)| other.shares_with(first)).then_some(&first.name)
    }
}
