//! Counts the dates of a workflow and of each of its tasks, and remembers the counts.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_model::plan::Dates;
use quorate_model::{Date, DateState, Name, RunId, RunRecord, State, TaskEnd, UnixMs};
use quorate_wire::time::now;
use quorate_wire::view::OpenDates;

use crate::resource::date::{BackendDates, Cursor};
use crate::server::context::AppState;
use crate::server::memory::digest;

/// How many of the newest dates are counted.
pub(super) const DATES_MAX: usize = 1_000;

/// How many sets of parameters give a dbt task its tables.
const SELECTIONS_MAX: usize = 8;

/// How long counts are kept while a paused schedule may add missing dates, and otherwise. A few
/// changes of finished runs leave no trace in the state.
const KEPT_PAUSED_MS: u64 = 10_000;
const KEPT_MS: u64 = 600_000;

#[derive(Debug, Default)]
pub(crate) struct Summary {
    pub(super) open: OpenDates,
    pub(super) tasks: BTreeMap<Name, TaskDates>,
    /// The oldest overdue date.
    pub(super) overdue: Option<UnixMs>,
}

#[derive(Debug, Default)]
pub(super) struct TaskDates {
    pub(super) open: OpenDates,
    pub(super) newest_open: Option<UnixMs>,
    pub(super) is_running: bool,
    /// The newest date with a success: its time, that time in its zone, and the run.
    pub(super) latest: Option<(UnixMs, String, RunId)>,
    /// The run that succeeded last, on any date.
    pub(super) last_run: Option<RunId>,
    /// For a dbt task, that run and the last successes that may have selected other models.
    pub(super) selections: Vec<RunId>,
    pub(super) updated_at: Option<UnixMs>,
}

/// Returns the state of a task on a date, and whether it is stale. A date from before the task has
/// neither.
pub(crate) fn state_on(date: &Date, task: &Name) -> Option<(DateState, bool)> {
    let cell = date.task(task.as_str()).map(|it| (it.state, it.stale.is_some()));
    cell.or_else(|| (date.state == DateState::Missing).then_some((DateState::Missing, false)))
}

/// Counts a date that is older than those before it. Returns whether it needs a repair.
fn count(open: &mut OpenDates, state: (DateState, bool), local: &str) -> bool {
    *match state {
        (DateState::Failed, _) => &mut open.failed,
        (DateState::Missing | DateState::Incomplete, _) => &mut open.missing,
        (DateState::Succeeded, true) => &mut open.stale,
        (DateState::Succeeded, false) | (DateState::Running, _) => return false,
    } += 1;
    open.oldest = Some(local.to_owned());
    open.newest.get_or_insert_with(|| local.to_owned());
    true
}

/// Returns a task's last success for each set of parameters in the newest version, and its last
/// scheduled success. The flag says whether a run's date is scheduled.
fn selections(mut all: Vec<(RunRecord, bool)>) -> Vec<RunId> {
    all.sort_by_key(|(run, _)| Reverse(ended_at(run)));
    let (version, mut seen) = (all.first().map(|it| it.0.version), BTreeSet::new());
    let current =
        all.iter().filter(|it| Some(it.0.version) == version && seen.insert(it.0.inputs()));
    let mut runs = Vec::from_iter(current.take(SELECTIONS_MAX).map(|it| it.0.run));
    let scheduled = all.iter().find(|it| it.1).map(|it| it.0.run);
    runs.extend(scheduled.filter(|it| !runs.contains(it)));
    runs
}

fn ended_at(run: &RunRecord) -> UnixMs {
    run.ended.map_or(run.created, |it| it.1).at
}

impl TaskDates {
    fn add_success(&mut self, date: &Date, run: &RunRecord, local: &str) {
        self.latest.get_or_insert_with(|| (date.at, local.to_owned(), run.run));
        let at = Some(ended_at(run));
        if at > self.updated_at {
            (self.updated_at, self.last_run) = (at, Some(run.run));
        }
    }
}

/// Hashes all that decides the dates of a workflow: its runs, and those of the workflows that it reads.
fn inputs(state: &State, name: &Name) -> u128 {
    let (mut open, mut seen, mut sum) = (vec![name], BTreeSet::from([name]), 0_u128);
    let mut kept = KEPT_MS;
    while let Some(next) = open.pop() {
        let Some(found) = state.workflows().get(next) else { continue };
        let runs =
            Vec::from_iter(state.runs_of(next.as_str()).map(|(id, run)| (id, run.changed.index)));
        let cursors = Vec::from_iter(found.schedules.values().map(|it| it.cursor));
        let own = (next, found.left, found.tag(), &found.withdrawals, runs, cursors);
        sum = sum.wrapping_add(digest(own));
        if found.schedules.values().any(|it| it.rests_since.is_some()) {
            kept = KEPT_PAUSED_MS;
        }
        let named = state.definition(found.latest().1.definition).named_workflows();
        open.extend(named.filter(|&it| seen.insert(it)));
    }
    // The workflows expire at different times.
    let offset = u64::try_from(digest(name) % u128::from(kept)).unwrap_or_default();
    digest((sum, state.overdue(name).map(|it| it.dates.first()), (now().0 + offset) / kept))
}

/// The summaries that one request has looked up.
pub(crate) struct Summaries<'a> {
    pub(super) app: &'a AppState,
    known: BTreeMap<Name, Arc<Summary>>,
}

impl<'a> Summaries<'a> {
    pub(super) fn new(app: &'a AppState) -> Self {
        Self { app, known: BTreeMap::new() }
    }

    /// Blocks.
    pub(super) fn of(&mut self, name: &Name) -> Result<Arc<Summary>, String> {
        if let Some(known) = self.known.get(name) {
            return Ok(Arc::clone(known));
        }
        let (memory, inputs) = (&self.app.assets, self.app.with_state(|state| inputs(state, name)));
        let summary = match memory.get(name, inputs) {
            Some(kept) => kept,
            None => memory.put(name, inputs, self.read(name)?),
        };
        Ok(Arc::clone(self.known.entry(name.clone()).or_insert(summary)))
    }

    /// Visits the newest dates of a workflow, each with its time in its zone.
    pub(super) fn visit(
        &self,
        name: &Name,
        mut visit: impl FnMut(&Date, &str),
    ) -> Result<(), String> {
        // The counts must not come from runs that were read before their inputs were.
        let source = BackendDates(&*self.app.backend);
        let (dates, mut left) = (Dates::new(&source), DATES_MAX);
        let Ok(mut cursor) = Cursor::new(self.app, name) else { return Ok(()) };
        while left > 0 && cursor.can_continue() {
            let batch = cursor.next(&dates, left)?;
            batch.iter().for_each(|date| visit(date, &cursor.zone.date_time(date.at.0)));
            left -= batch.len();
        }
        Ok(())
    }

    fn read(&self, name: &Name) -> Result<Summary, String> {
        let (latest, overdue) = self.app.with_state(|state| {
            (
                state.latest_definition(name).cloned(),
                state.overdue(name).and_then(|it| it.dates.first().copied()),
            )
        });
        let latest = latest.unwrap_or_default();
        let ids = latest.tasks.iter().filter(|it| it.hook.is_none()).map(|it| it.id.clone());
        let tasks = ids.map(|id| (id, TaskDates::default())).collect();
        let mut summary = Summary { open: OpenDates::default(), tasks, overdue };
        let dbt = latest.tasks.iter().filter(|it| super::dbt::is_dbt(it));
        let mut successes = BTreeMap::from_iter(dbt.map(|it| (it.id.clone(), Vec::new())));
        self.visit(name, |date, local| {
            count(&mut summary.open, (date.state, date.is_stale()), local);
            if date.state == DateState::Missing {
                for own in summary.tasks.values_mut() {
                    count(&mut own.open, (date.state, false), local);
                    own.newest_open.get_or_insert(date.at);
                }
                return;
            }
            for (id, cell) in date.tasks() {
                let Some(own) = summary.tasks.get_mut(id) else { continue };
                if count(&mut own.open, (cell.state, cell.stale.is_some()), local) {
                    own.newest_open.get_or_insert(date.at);
                }
                own.is_running |= cell.state == DateState::Running;
                if cell.end == Some(TaskEnd::Succeeded)
                    && let Some(run) = date.runs.iter().find(|it| Some(it.run) == cell.run)
                {
                    own.add_success(date, run, local);
                    successes
                        .entry(id.clone())
                        .and_modify(|all| all.push((run.clone(), date.schedule.is_some())));
                }
            }
        })?;
        for (id, own) in &mut summary.tasks {
            own.selections = successes.remove(id).map(selections).unwrap_or_default();
        }
        Ok(summary)
    }
}
