//! The state of one logical date of a workflow, combined over its runs.
//!
//! ```text
//!            run 1     run 2     run 3        date
//! extract    ok        reused    left out     ok       for each task, the run that executed it
//! eu         failed    ok        left out     ok       last counts
//! us         failed    left out  failed       failed
//! ```

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::types::date_parts::{Work, originals};
use crate::types::date_record::{DATE_RUNS_MAX, Outline, Part, RunRecord, TaskRecord};
use crate::types::id::{LogIndex, Name, RunId, UnixMs};
use crate::types::run::RunEnd;
use crate::types::task::TaskEnd;

/// The state of a date, or of one task on a date.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub enum DateState {
    /// No run has executed it.
    Missing,
    /// A run is queued, running or paused.
    Running,
    /// No task failed, but some tasks have never run.
    Incomplete,
    /// A task failed, or the run was cancelled or timed out.
    Failed,
    /// All work is done.
    Succeeded,
}

impl DateState {
    /// Every state.
    pub const ALL: [Self; 5] =
        [Self::Missing, Self::Running, Self::Incomplete, Self::Failed, Self::Succeeded];

    /// Returns the name that the API uses.
    #[must_use]
    pub fn text(self) -> &'static str {
        match self {
            Self::Missing => "missing",
            Self::Running => "running",
            Self::Incomplete => "incomplete",
            Self::Failed => "failed",
            Self::Succeeded => "succeeded",
        }
    }
}

impl fmt::Display for DateState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text())
    }
}

/// The input that changed after a task had read it, or that is stale itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Staleness {
    /// An upstream task on the same date.
    Task(Name),
    /// A date of an upstream workflow.
    Upstream(Name, UnixMs),
    /// The task's own code or settings, which were withdrawn. It ran in this version.
    Withdrawn(u32),
}

/// The state of one task on a date.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DateTask {
    /// Never `Incomplete`. A skipped task and a handled failure count as `Succeeded`.
    pub state: DateState,
    /// The result, if the task has finished.
    pub end: Option<TaskEnd>,
    /// The run that has the result.
    pub run: Option<RunId>,
    /// Set if the result is out of date.
    pub stale: Option<Staleness>,
    /// The position of that run in [`Date::runs`].
    pub(crate) holder: Option<usize>,
    pub(crate) ended: LogIndex,
    /// When the task's wait ended.
    pub(crate) read: LogIndex,
}

/// The state of one logical date of a workflow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Date {
    /// The logical date.
    pub at: UnixMs,
    /// The start of the data interval. Equal to `at` if there is none.
    pub since: UnixMs,
    /// The overall state.
    pub state: DateState,
    /// The schedule that has this time. [`Dates::list`](crate::plan::Dates::list) always sets it.
    pub schedule: Option<Name>,
    /// The runs, oldest first.
    pub runs: Vec<RunRecord>,
    /// The runs that do not count because of their variables, oldest first.
    pub other_runs: Vec<RunRecord>,
    pub(crate) outline: Arc<Outline>,
    /// In the order of the outline.
    pub(crate) cells: Vec<DateTask>,
    /// The schedules that have this time, if they do separate work.
    pub(crate) due: Vec<Name>,
}

impl Date {
    /// Combines the runs of a date, given in any order. Only the first record of each run counts.
    ///
    /// A run that overrides variables may write somewhere else, such as to a test schema. It counts
    /// only for a date that is no scheduled time and has no other kind of run.
    #[must_use]
    pub fn fold(at: UnixMs, runs: Vec<RunRecord>) -> Self {
        let is_ad_hoc = runs.iter().all(|run| run.vars_hash.is_some() && run.since == at);
        Self::fold_where((at, Vec::new()), runs, |run| is_ad_hoc || run.vars_hash.is_none())
    }

    /// Requires a run of each of these schedules.
    pub(crate) fn expecting(mut self, due: Vec<Name>) -> Self {
        let runs = std::mem::take(&mut self.runs);
        let date = Self::fold_where((self.at, due), runs, |_| true);
        Self { since: self.since, other_runs: self.other_runs, ..date }
    }

    /// Combines the runs that a reader with these variables accepts: those with the same ones, or
    /// else those that override none.
    pub(crate) fn seen_by(self, vars_hash: Option<u64>) -> Self {
        let wanted = vars_hash.filter(|_| self.all_runs().any(|run| run.vars_hash == vars_hash));
        self.select(|run| run.vars_hash == wanted)
    }

    /// Combines another selection of all runs of the date.
    pub(crate) fn select(mut self, counts: impl Fn(&RunRecord) -> bool) -> Self {
        if self.runs.iter().all(&counts) && !self.other_runs.iter().any(&counts) {
            return self;
        }
        self.runs.append(&mut self.other_runs);
        let date = Self::fold_where((self.at, self.due), self.runs, counts);
        Self { schedule: self.schedule, since: self.since, ..date }
    }

    fn all_runs(&self) -> impl Iterator<Item = &RunRecord> {
        self.runs.iter().chain(&self.other_runs)
    }

    fn fold_where(
        (at, due): (UnixMs, Vec<Name>),
        mut runs: Vec<RunRecord>,
        counts: impl Fn(&RunRecord) -> bool,
    ) -> Self {
        runs.sort_by_key(|run| (run.created.index, run.run));
        runs.dedup_by_key(|run| run.run);
        runs.drain(..runs.len().saturating_sub(DATE_RUNS_MAX));
        runs.iter_mut().for_each(|run| run.is_ignored = false);
        let other_runs: Vec<_> = runs.extract_if(.., |run| !counts(run)).collect();
        let date = Self::worst_part(at, runs, &due);
        let since =
            other_runs.last().filter(|_| date.runs.is_empty()).map_or(date.since, |it| it.since);
        Self { since, other_runs, due, ..date }
    }

    pub(super) fn combine(at: UnixMs, runs: Vec<RunRecord>) -> Self {
        let outline = required_tasks(&runs);
        let table = Table::new(&runs, &outline);
        let cells: Vec<_> = (0..outline.tasks.len()).map(|task| table.cell(task)).collect();
        let outdated = table.outdated(&outline, &cells);
        let since = runs.iter().rev().map(|run| run.since).find(|&since| since < at).unwrap_or(at);
        let state = DateState::Missing;
        let (schedule, other_runs, due) = (None, Vec::new(), Vec::new());
        let mut date = Self { at, since, state, schedule, runs, other_runs, outline, cells, due };
        date.state = date.overall_state();
        date.mark_stale(outdated);
        date
    }

    /// Returns the tasks of the date's version, without hooks.
    pub fn tasks(&self) -> impl Iterator<Item = (&Name, &DateTask)> {
        let all = self.outline.tasks.iter().zip(&self.cells);
        all.filter(|(task, _)| !task.is_hook).map(|(task, cell)| (&task.id, cell))
    }

    /// Returns the hooks, which do not affect the state.
    pub fn hooks(&self) -> impl Iterator<Item = (&Name, &DateTask)> {
        let all = self.outline.tasks.iter().zip(&self.cells);
        all.filter(|(task, _)| task.is_hook).map(|(task, cell)| (&task.id, cell))
    }

    /// Returns a task or a hook, if the date's version has it.
    #[must_use]
    pub fn task(&self, id: &str) -> Option<&DateTask> {
        self.cells.get(self.outline.tasks.iter().position(|task| task.is(id))?)
    }

    /// Whether the result of any task is out of date.
    #[must_use]
    pub fn is_stale(&self) -> bool {
        self.cells.iter().any(|cell| cell.stale.is_some())
    }

    /// Whether the date has succeeded, and is not stale.
    #[must_use]
    pub fn is_green(&self) -> bool {
        self.state == DateState::Succeeded && !self.is_stale()
    }

    /// Returns the newest run that counts.
    #[must_use]
    pub fn newest(&self) -> Option<&RunRecord> {
        self.runs.iter().max_by_key(|run| (run.counts(), !run.is_ignored))
    }

    /// Combines only the runs that do the same work as `run`. Runs that were started with other
    /// variables or parameters may each process their own data.
    #[must_use]
    pub fn like(&self, run: RunId) -> Self {
        let runs = self.runs_around(run);
        let all: Vec<_> = runs.iter().zip(originals(runs)).collect();
        let own = all.iter().find(|(found, _)| found.run == run).map(|(_, original)| *original);
        let work = Work::of(all.iter().map(|(_, original)| *original));
        let alike = all.iter().filter(|(_, other)| own.is_some_and(|own| work.is_same(own, other)));
        Self::fold_where(
            (self.at, Vec::new()),
            alike.map(|(run, _)| RunRecord::clone(run)).collect(),
            |_| true,
        )
    }

    /// Like [`like`](Self::like), with the runs that have the values of one of those. A repair takes
    /// the parameters of a rerun, and so goes on with its work.
    #[must_use]
    pub fn continuing(&self, run: RunId) -> Self {
        let alike = self.like(run);
        let has_same_values = |it: &&RunRecord| {
            let values = (it.params_hash, it.vars_hash);
            alike.runs.iter().any(|own| {
                let is_continued = own.rerun_of.is_some() && *it.is_requested;
                own.run == it.run || is_continued && (own.params_hash, own.vars_hash) == values
            })
        };
        let runs = self.runs_around(run).iter().filter(has_same_values).cloned().collect();
        Self::fold_where((self.at, Vec::new()), runs, |_| true)
    }

    /// Returns the list of runs that has `run`.
    fn runs_around(&self, run: RunId) -> &[RunRecord] {
        if self.other_runs.iter().any(|it| it.run == run) { &self.other_runs } else { &self.runs }
    }

    /// Returns the later run that has done the work of `run`, or is doing it.
    #[must_use]
    pub fn superseding(&self, run: RunId) -> Option<RunId> {
        self.runs_around(run).last().filter(|last| last.run != run)?;
        let date = self.like(run);
        let is_covered = |(_, task): (&Name, &DateTask)| {
            matches!(task.state, DateState::Succeeded | DateState::Running)
        };
        let newest = date.newest()?.run;
        let mut later = date.runs.iter().skip_while(|found| found.run != run).skip(1);
        let is_done = date.state != DateState::Failed && date.tasks().all(is_covered);
        (is_done && later.any(|found| found.run == newest)).then_some(newest)
    }

    /// Returns the runs in which a task has succeeded, newest first.
    pub(crate) fn successes(&self, id: &Name) -> Vec<RunId> {
        let has_succeeded = |run: &&RunRecord| {
            let mut tasks = run.named_tasks();
            !run.is_ignored
                && tasks.any(|(it, task)| it.is(id) && task.end == Some(TaskEnd::Succeeded))
        };
        self.runs.iter().rev().filter(has_succeeded).map(|run| run.run).collect()
    }

    pub(crate) fn holder(&self, task: &DateTask) -> Option<&RunRecord> {
        self.runs.get(task.holder?)
    }

    /// Marks tasks as stale, and everything downstream of them.
    pub(crate) fn mark_stale(&mut self, mut open: Vec<(usize, Staleness)>) {
        if open.is_empty() {
            return;
        }
        let mut successors = vec![Vec::new(); self.cells.len()];
        for (after, task) in self.outline.tasks.iter().enumerate() {
            for &need in &task.needs {
                successors.get_mut(need as usize).into_iter().for_each(|list| list.push(after));
            }
        }
        // The given causes come first, because they are more specific than inherited ones.
        while !open.is_empty() {
            for (task, cause) in std::mem::take(&mut open) {
                let cell = &mut self.cells[task];
                if cell.state == DateState::Succeeded && cell.stale.is_none() {
                    cell.stale = Some(cause);
                    let inherited = Staleness::Task(self.outline.tasks[task].id.clone());
                    open.extend(successors[task].iter().map(|&after| (after, inherited.clone())));
                }
            }
        }
    }

    /// Whether the date would count as succeeded without a run that has changed its data.
    #[must_use]
    pub fn succeeds_without(&self, run: RunId) -> bool {
        let own = self.runs.iter().find(|found| found.run == run);
        let others = || self.runs.iter().filter(|found| found.run != run).cloned().collect();
        let without = || Self::fold_where((self.at, self.due.clone()), others(), |_| true);
        own.is_some_and(|own| own.tasks.iter().any(TaskRecord::has_worked))
            && !self.is_green()
            && without().is_green()
    }

    pub(crate) fn has_run(&self, run: RunId) -> bool {
        self.all_runs().any(|found| found.run == run)
    }

    /// Returns the date without the unfinished runs that have not changed its data yet.
    pub(crate) fn without_idle_runs(&self) -> Cow<'_, Self> {
        if !self.runs.iter().any(|run| run.is_idle) {
            return Cow::Borrowed(self);
        }
        let runs = self.runs.iter().filter(|run| !run.is_idle).cloned().collect();
        Cow::Owned(Self::fold_where((self.at, self.due.clone()), runs, |_| true))
    }

    /// Returns the state for a reader that starts now. A complete date stays complete until the
    /// first task of another run starts.
    pub(crate) fn settled_state(&self) -> DateState {
        let is_complete = self.without_idle_runs().state == DateState::Succeeded;
        if is_complete { DateState::Succeeded } else { self.state }
    }

    /// Whether the date has succeeded, and no run that holds a result ended after `run`.
    pub(crate) fn was_completed_by(&self, run: RunId) -> bool {
        let order = |run: &RunRecord| Some((run.ended?.1.index, run.run));
        let own = self.runs.iter().find(|found| found.run == run).and_then(order);
        let mut holders = self.tasks().filter_map(|(_, task)| self.holder(task));
        self.state == DateState::Succeeded && holders.all(|run| order(run) <= own)
    }

    fn overall_state(&self) -> DateState {
        let Some(newest) = self.newest() else { return DateState::Missing };
        let Some((end, mark)) = newest.ended else { return DateState::Running };
        let has = |state| self.tasks().any(|(_, task)| task.state == state);
        let mut holders = self.cells.iter().filter_map(|task| self.holder(task));
        let has_succeeded_since = holders.any(|run| {
            run.ended.is_some_and(|(end, at)| end == RunEnd::Succeeded && at.index > mark.index)
        });
        if self.runs.iter().any(|run| run.counts() && run.ended.is_none()) {
            DateState::Running
        } else if (end != RunEnd::Succeeded && !has_succeeded_since) || has(DateState::Failed) {
            DateState::Failed
        } else if has(DateState::Missing) {
            DateState::Incomplete
        } else {
            DateState::Succeeded
        }
    }
}

/// Returns the highest version since the last complete run. Rerunning a part of an older version
/// therefore does not hide a task that a newer one added.
fn required_tasks(runs: &[RunRecord]) -> Arc<Outline> {
    let first = runs.iter().rposition(RunRecord::decides_date).unwrap_or(0);
    let highest = runs[first..].iter().max_by_key(|run| (run.counts(), run.version));
    highest.map(|run| Arc::clone(&run.outline)).unwrap_or_default()
}

/// The results of a date, with a column per run and a row per required task.
struct Table<'a> {
    runs: &'a [RunRecord],
    columns: Vec<Cow<'a, [TaskRecord]>>,
}

impl<'a> Table<'a> {
    fn new(runs: &'a [RunRecord], outline: &Arc<Outline>) -> Self {
        let column = |run: &'a RunRecord| {
            if run.is_ignored {
                Cow::Owned(vec![TaskRecord::default(); outline.tasks.len()])
            } else if run.outline == *outline && run.tasks.len() == outline.tasks.len() {
                Cow::Borrowed(&run.tasks[..])
            } else {
                Cow::Owned(run.tasks_in(outline))
            }
        };
        Self { runs, columns: runs.iter().map(column).collect() }
    }

    fn cell(&self, task: usize) -> DateTask {
        let all = || 0..self.runs.len();
        // A copy of a result counts only if the run that produced it is gone.
        let own = all().filter(|&run| self.has_own_result(run, task));
        let holder = own
            .reduce(|older, newer| if self.outlasts(older, newer, task) { older } else { newer })
            .or_else(|| all().rfind(|&run| self.columns[run][task].part != Part::LeftOut));
        let found = holder.map(|run| (&self.runs[run], &self.columns[run][task]));
        let state = match found {
            None => DateState::Missing,
            Some((_, task)) if task.end.is_none() => DateState::Running,
            Some((_, task)) if task.is_failure => DateState::Failed,
            Some(_) => DateState::Succeeded,
        };
        let ended = found.map(|(run, task)| run.end_index(task)).unwrap_or_default();
        DateTask {
            state,
            end: found.and_then(|(_, task)| task.end),
            run: found.map(|(run, _)| run.run),
            stale: None,
            holder,
            ended,
            read: LogIndex(ended.0.saturating_sub(found.map_or(0, |(_, task)| task.worked_for))),
        }
    }

    /// Whether an older run has changed a task's data after a newer run, or may still do so.
    fn outlasts(&self, older: usize, newer: usize, task: usize) -> bool {
        let [first, second] = [older, newer].map(|run| &self.columns[run][task]);
        let is_later = self.runs[older].end_index(first) > self.runs[newer].end_index(second);
        // The record of a task that failed without starting has no time, but its run has one.
        let is_after_failure = second.ended_after > 0
            || self.runs[newer]
                .ended
                .is_some_and(|it| self.runs[older].end_index(first) > it.1.index);
        let is_overwritten = first.has_worked() && is_later && is_after_failure;
        second.end.is_some() && (first.end.is_none() || is_overwritten)
    }

    /// Whether a run executes a task, or is the rerun in which a user marked it as succeeded.
    fn has_own_result(&self, run: usize, task: usize) -> bool {
        let found = &self.columns[run][task];
        match found.part {
            Part::LeftOut => false,
            Part::Executed => !self.runs[run].was_withdrawn,
            Part::Reused(_) => {
                let of = self.runs[run].rerun_of;
                let earlier = self.runs[..run].iter().rposition(|other| Some(other.run) == of);
                found.end == Some(TaskEnd::Succeeded)
                    && earlier.is_some_and(|earlier| self.columns[earlier][task].end != found.end)
            }
        }
    }

    /// Returns the tasks that did not see the current result of a task that they need.
    fn outdated(&self, outline: &Outline, cells: &[DateTask]) -> Vec<(usize, Staleness)> {
        if self.runs.len() < 2 {
            return Vec::new();
        }
        let source = |run: usize, task: usize| match self.columns[run][task].part {
            Part::LeftOut => None,
            Part::Executed => Some(self.runs[run].run),
            // A run is its own origin for an optional wait that it left out.
            Part::Reused(origin) => (origin != self.runs[run].run).then_some(origin),
        };
        let parent = |run: usize| self.runs[run].sibling_call.map(|call| call.run);
        let are_siblings = |one, other| parent(one).is_some() && parent(one) == parent(other);
        let has_missed = |reader: usize, need: usize| {
            let current = cells.get(need).filter(|cell| cell.end == Some(TaskEnd::Succeeded))?;
            Some(match source(reader, need) {
                None => current.ended > self.runs[reader].created.index,
                // The calls of one parent overlap, and each has run the task for itself.
                Some(seen)
                    if seen == self.runs[reader].run && are_siblings(reader, current.holder?) =>
                {
                    false
                }
                seen => seen != source(current.holder?, need),
            })
        };
        let cause = |task: usize| {
            let reader = cells[task].holder?;
            let mut needs = outline.tasks[task].needs.iter().map(|&need| need as usize);
            let need = needs.find(|&need| has_missed(reader, need) == Some(true))?;
            Some((task, Staleness::Task(outline.tasks[need].id.clone())))
        };
        (0..cells.len()).filter_map(cause).collect()
    }
}
