//! Selects the runs to prune: those beyond their workflow's limits that nothing needs any more.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_expression::{Window, Zone};

use super::retention::{PRUNE_MAX, Retention};
use crate::state::State;
use crate::types::id::{Name, RunId, UnixMs};
use crate::types::run::Run;
use crate::types::workflow::{Definition, Dependency, Wait};

const HOUR_MS: u64 = 3_600_000;

/// The facts about a run in the history that its index holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryEntry {
    /// The run's id.
    pub run: RunId,
    /// The run's workflow.
    pub workflow: Name,
    /// When the run was created.
    pub created_at: UnixMs,
    /// When the run ended.
    pub ended_at: UnixMs,
    /// The run's logical date.
    pub logical_time: UnixMs,
    /// Whether the run executed a file that was not stored.
    pub is_unsaved: bool,
    /// Whether the run may reuse the results of earlier runs.
    pub is_retry: bool,
}

impl HistoryEntry {
    /// Summarizes a finished run.
    #[must_use]
    pub fn of(id: RunId, run: &Run) -> Self {
        Self {
            run: id,
            workflow: run.workflow.clone(),
            created_at: run.created.at,
            ended_at: run.ended_at().unwrap_or(run.created.at),
            logical_time: run.logical_time,
            is_unsaved: run.is_unsaved(),
            is_retry: run.may_reuse_results(),
        }
    }
}

/// The runs that are beyond their workflow's limits. Its size does not depend on the other runs,
/// except for retries.
#[derive(Debug, Default)]
pub struct Surplus {
    workflows: BTreeMap<Name, WorkflowSurplus>,
}

#[derive(Debug)]
struct WorkflowSurplus {
    limits: Retention,
    /// The creation time and id of each run beyond the limits, newest first.
    runs: Vec<(UnixMs, RunId)>,
    /// The retries within the limits.
    retries: Vec<RunId>,
}

/// How far a workflow is from its limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Headroom {
    /// This many more runs fit within the limit on the number.
    pub runs: usize,
    /// No listed run expires before this time.
    pub until: UnixMs,
}

impl Surplus {
    /// Reads the runs of one workflow, which must be sorted newest first. Returns the headroom of a
    /// workflow that has runs, all of them within the limits.
    ///
    /// # Errors
    ///
    /// Returns the first error of `entries`.
    pub fn add<E>(
        &mut self,
        workflow: &Name,
        entries: impl Iterator<Item = Result<HistoryEntry, E>>,
        limits: Retention,
        now: UnixMs,
    ) -> Result<Option<Headroom>, E> {
        let (mut runs, mut retries, mut first_end) = (Vec::new(), Vec::new(), None);
        // Unsaved runs are counted apart, so that trying out a file deletes no real runs.
        let (mut saved, mut unsaved) = (0, 0);
        for entry in entries {
            let HistoryEntry { run, created_at, ended_at, is_unsaved, is_retry, .. } = entry?;
            let newer = if is_unsaved { &mut unsaved } else { &mut saved };
            if !limits.keeps(*newer, now.since(ended_at)) {
                runs.push((created_at, run));
            } else if is_retry {
                retries.push(run);
            }
            *newer += 1;
            first_end = Some(ended_at.min(first_end.unwrap_or(ended_at)));
        }
        if !runs.is_empty() {
            self.workflows.insert(workflow.clone(), WorkflowSurplus { limits, runs, retries });
            return Ok(None);
        }
        let runs = limits.keep_count.saturating_sub(saved.max(unsaved));
        Ok(first_end.map(|at| Headroom { runs, until: at.after(limits.keep_age) }))
    }

    /// Returns each workflow that has a surplus, with the limits that were applied.
    pub fn limits(&self) -> impl Iterator<Item = (&Name, Retention)> {
        self.workflows.iter().map(|(workflow, surplus)| (workflow, surplus.limits))
    }

    /// Forgets the run `last`, created at `created_at`, and all older runs.
    pub fn skip_through(&mut self, created_at: UnixMs, last: RunId) {
        for WorkflowSurplus { runs, .. } in self.workflows.values_mut() {
            runs.truncate(runs.partition_point(|run| *run > (created_at, last)));
        }
        self.workflows.retain(|_, surplus| !surplus.runs.is_empty());
    }
}

/// The window of a `wait` on another workflow's runs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Awaited {
    window: String,
    timezone: Option<String>,
    /// The logical date of the live run that waits. `None` stands for a stored workflow's next runs.
    logical_time: Option<UnixMs>,
}

impl Awaited {
    /// Returns the ranges of logical dates whose latest run the wait may look up.
    fn ranges(&self, now: UnixMs) -> Vec<(u64, u64)> {
        let zone = self.timezone.as_deref().and_then(Zone::named).unwrap_or_default();
        let of = |name: &str, at: u64| {
            Window::read(name).map(|it| it.stretches(at, &zone)).unwrap_or_default()
        };
        let mut ranges = of(&self.window, self.logical_time.unwrap_or(now).0);
        let Some(&(from, mut to)) = ranges.last().filter(|_| self.logical_time.is_none()) else {
            return ranges;
        };
        // The window moves on, and will cover the hours or days between its end and now.
        let unit = if to - from > HOUR_MS { "same_day" } else { "same_hour" };
        while let Some(&next) = of(unit, to).first().filter(|next| to <= now.0 && next.1 > to) {
            ranges.push(next);
            to = next.1;
        }
        ranges
    }
}

/// A snapshot of everything in the state that depends on finished runs.
#[derive(Debug)]
pub struct Dependents {
    live: Vec<(RunId, Arc<Run>)>,
    /// The waits of live runs and of stored workflows, by upstream workflow.
    waits: BTreeMap<Name, BTreeSet<Awaited>>,
    /// The runs whose end has yet to fire a trigger.
    triggering: Vec<RunId>,
    /// The runs that unfinished repairs will reuse.
    planned: Vec<RunId>,
}

impl Dependents {
    /// Takes the snapshot. It is cheap enough to call under the state's lock.
    #[must_use]
    pub fn of(state: &State) -> Self {
        let mut waits: BTreeMap<Name, BTreeSet<Awaited>> = BTreeMap::new();
        let mut known = BTreeMap::new();
        let stored = state.workflows().values().map(|found| (found.latest().1.definition, None));
        let live = state.runs().values().map(|run| (run.definition, Some(run.logical_time)));
        for (id, logical_time) in stored.chain(live) {
            let definition = state.definition(id);
            for wanted in &*known.entry(id).or_insert_with(|| dependencies(definition)) {
                let (window, timezone) = (wanted.window.clone(), definition.timezone.clone());
                let awaited = Awaited { window, timezone, logical_time };
                waits.entry(wanted.workflow.clone()).or_default().insert(awaited);
            }
        }
        let live = state.runs().iter().map(|(&id, run)| (id, Arc::clone(run))).collect();
        let triggering = state.due_triggers.iter().map(|(run, _)| *run).collect();
        let planned = state.backfills().values().flat_map(|found| found.runs_to_reuse()).collect();
        Self { live, waits, triggering, planned }
    }

    /// Returns the runs whose logs and artifacts must stay: the live runs, the runs whose results
    /// they reuse, and the child runs of both. `find` reads the history.
    ///
    /// # Errors
    ///
    /// Returns the first error of `find`.
    pub fn files_in_use<E>(
        &self,
        find: impl FnMut(RunId) -> Result<Option<Arc<Run>>, E>,
    ) -> Result<BTreeSet<RunId>, E> {
        self.closure(Vec::new(), find, |run| {
            let children = run.tasks.iter().flat_map(|task| &task.children);
            origins(run).chain(children.map(|child| child.run)).collect()
        })
    }

    /// Returns up to [`PRUNE_MAX`] runs to prune, oldest first. `history` must not list awaited
    /// child runs, which are pruned with their parent. `find` reads the history.
    ///
    /// A run beyond its `limits` stays while a live run or a retained retry reuses its results,
    /// while a `wait` may look it up, and until its end has fired its triggers.
    ///
    /// # Errors
    ///
    /// Returns the first error of `find`.
    pub fn prunable<E>(
        &self,
        history: &[HistoryEntry],
        mut limits: impl FnMut(&Name) -> Retention,
        now: UnixMs,
        find: impl FnMut(RunId) -> Result<Option<Arc<Run>>, E>,
    ) -> Result<Vec<RunId>, E> {
        let mut by_workflow: BTreeMap<&Name, Vec<HistoryEntry>> = BTreeMap::new();
        for entry in history {
            by_workflow.entry(&entry.workflow).or_default().push(entry.clone());
        }
        let mut surplus = Surplus::default();
        for (workflow, entries) in &mut by_workflow {
            entries.sort_unstable_by_key(|entry| Reverse((entry.created_at, entry.run)));
            surplus.add(
                workflow,
                entries.iter().cloned().map(Ok::<_, E>),
                limits(workflow),
                now,
            )?;
        }
        let entries = |workflow: &Name| Ok(by_workflow.remove(workflow).unwrap_or_default());
        self.unneeded(&surplus, now, entries, find)
    }

    /// Like [`prunable`](Self::prunable), for a history that was streamed into `surplus`. `entries`
    /// loads the runs of one workflow, and is called only for a workflow that something waits for.
    ///
    /// # Errors
    ///
    /// Returns the first error of `entries` or `find`.
    pub fn unneeded<E>(
        &self,
        surplus: &Surplus,
        now: UnixMs,
        mut entries: impl FnMut(&Name) -> Result<Vec<HistoryEntry>, E>,
        find: impl FnMut(RunId) -> Result<Option<Arc<Run>>, E>,
    ) -> Result<Vec<RunId>, E> {
        let (mut expired, mut needed) = (Vec::new(), self.triggering.clone());
        for (workflow, WorkflowSurplus { runs, retries, .. }) in &surplus.workflows {
            let mut awaited = BTreeMap::new();
            if self.waits.contains_key(workflow) {
                let entries = entries(workflow)?;
                let latest = self.awaited(&entries, now);
                let found = entries.iter().filter(|entry| latest.contains(&entry.run));
                awaited.extend(found.map(|entry| (entry.run, entry.is_retry)));
            }
            if runs.iter().any(|(_, run)| !awaited.contains_key(run)) {
                needed.extend(retries);
                needed.extend(awaited.iter().filter(|entry| *entry.1).map(|(run, _)| run));
                expired.push((runs, awaited));
            }
        }
        if expired.is_empty() {
            return Ok(Vec::new());
        }
        let reused = self.closure(needed, find, reuse_edges)?;
        let mut oldest: Vec<(UnixMs, RunId)> = Vec::new();
        for (runs, awaited) in expired {
            let is_unneeded = |run: &RunId| !awaited.contains_key(run) && !reused.contains(run);
            oldest.extend(runs.iter().rev().filter(|(_, run)| is_unneeded(run)).take(PRUNE_MAX));
        }
        oldest.sort_unstable();
        Ok(oldest.into_iter().take(PRUNE_MAX).map(|(_, run)| run).collect())
    }

    /// Returns those of one workflow's runs that are the latest in a range of some wait.
    fn awaited(&self, entries: &[HistoryEntry], now: UnixMs) -> BTreeSet<RunId> {
        let Some(waits) = entries.first().and_then(|entry| self.waits.get(&entry.workflow)) else {
            return BTreeSet::new();
        };
        let ranges: BTreeSet<_> = waits.iter().flat_map(|wait| wait.ranges(now)).collect();
        let mut saved: Vec<_> = entries.iter().filter(|entry| !entry.is_unsaved).collect();
        saved.sort_unstable_by_key(|entry| entry.logical_time);
        let position = |at: u64| saved.partition_point(|entry| entry.logical_time.0 < at);
        let latest = |(from, to): (u64, u64)| {
            let within = saved.get(position(from)..position(to))?.iter();
            within.map(|entry| (entry.created_at, entry.run)).max().map(|(_, run)| run)
        };
        ranges.into_iter().filter_map(latest).collect()
    }

    /// Returns the live runs, the runs in `open`, and every run that `edges` lead to from those.
    fn closure<E>(
        &self,
        mut open: Vec<RunId>,
        mut find: impl FnMut(RunId) -> Result<Option<Arc<Run>>, E>,
        edges: impl Fn(&Run) -> Vec<RunId>,
    ) -> Result<BTreeSet<RunId>, E> {
        let mut reached: BTreeSet<RunId> = self.live.iter().map(|(id, _)| *id).collect();
        open.extend(&self.planned);
        open.extend(self.live.iter().flat_map(|(_, run)| edges(run)));
        while let Some(id) = open.pop() {
            if reached.insert(id) {
                open.extend(find(id)?.iter().flat_map(|run| edges(run)));
            }
        }
        Ok(reached)
    }
}

/// Returns the runs that lead from a run to those that must stay for the results that it reuses.
fn reuse_edges(run: &Run) -> Vec<RunId> {
    // A reused child run is pruned with its parent, so the parent must stay too.
    let parent = run.owning_parent();
    // A retry also reuses results in its awaited child runs. Those that have not ended are live.
    let may_reuse = parent.is_some() || run.may_reuse_results();
    let children = run.tasks.iter().flat_map(|task| &task.children);
    let children = children.filter(|child| may_reuse && child.ended.is_some());
    let related = children.map(|child| child.run).chain(parent.map(|parent| parent.task.run));
    origins(run).chain(related).collect()
}

fn origins(run: &Run) -> impl Iterator<Item = RunId> {
    run.tasks.iter().filter_map(|task| task.origin).map(|origin| origin.run)
}

/// Returns a definition's waits on other runs, without repeats.
fn dependencies(definition: &Definition) -> Vec<&Dependency> {
    let waits = definition.tasks.iter().filter_map(|task| task.action.wait());
    let by_window: BTreeMap<_, _> =
        waits.flat_map(Wait::dependencies).map(|it| ((&it.workflow, &it.window), it)).collect();
    by_window.into_values().collect()
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use uuid::Uuid;

    use super::*;
    use crate::types::id::DurationMs;

    fn id(number: u64) -> RunId {
        RunId(Uuid::from_u128(number.into()))
    }

    /// Adds `count` runs that were created and ended at the times 1 to `count`.
    fn add(surplus: &mut Surplus, count: u64, keep_count: usize) -> Option<Headroom> {
        let workflow: Name = "etl".parse().unwrap();
        let entry = |number| HistoryEntry {
            run: id(number),
            workflow: workflow.clone(),
            created_at: UnixMs(number),
            ended_at: UnixMs(number),
            logical_time: UnixMs(number),
            is_unsaved: false,
            is_retry: false,
        };
        let limits = Retention { keep_count, keep_age: DurationMs(50), ..Retention::default() };
        let entries = (1..=count).rev().map(entry).map(Ok::<_, Infallible>);
        surplus.add(&workflow, entries, limits, UnixMs(count)).unwrap()
    }

    #[test]
    fn workflow_within_its_limits_has_headroom() {
        let headroom = |count| add(&mut Surplus::default(), count, 5);
        assert_eq!(headroom(3), Some(Headroom { runs: 2, until: UnixMs(51) }));
        assert_eq!(headroom(5), Some(Headroom { runs: 0, until: UnixMs(51) }));
        assert_eq!((headroom(0), headroom(6)), (None, None));
    }

    #[test]
    fn surplus_continues_after_the_last_pruned_run() {
        let (mut surplus, dependents) = (Surplus::default(), Dependents::of(&State::default()));
        add(&mut surplus, 9, 5);
        let unneeded = |surplus: &Surplus| {
            let find = |_| Ok::<_, Infallible>(None);
            dependents.unneeded(surplus, UnixMs(9), |_| Ok(Vec::new()), find).unwrap()
        };
        assert_eq!(unneeded(&surplus), [1, 2, 3, 4].map(id));
        surplus.skip_through(UnixMs(2), id(2));
        assert_eq!(unneeded(&surplus), [3, 4].map(id));
        surplus.skip_through(UnixMs(4), id(4));
        assert_eq!(surplus.limits().count(), 0);
    }
}
