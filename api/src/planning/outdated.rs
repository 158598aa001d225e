//! Finds the results of a finished run that a rerun must not reuse.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_model::command::StartRun;
use quorate_model::plan::{Dates, Difference, NewValues};
use quorate_model::workflow::Definition;
use quorate_model::{ArchivedRun, Date, Json, Name, Run, RunId, Staleness, Task, TaskEnd};
use quorate_spec::Warning;
use quorate_wire::error::{Code, ValidationIssue};

use super::issue::warning;
use crate::backend::StoreError;
use crate::resource::date::BackendDates;
use crate::resource::run;
use crate::server::context::AppState;
use crate::server::error::ApiError;

/// The most tasks that get a warning of their own.
const WARNINGS_MAX: usize = 10;

/// Why a task runs again if its workflow's new version cannot use its result.
pub(super) const UNFIT: &str = "its result does not fit the new version";

/// The tasks whose values differ, by position.
#[derive(Default)]
pub(super) struct Outdated {
    /// The tasks that must run again, each with a cause such as "params.x has changed".
    pub(super) causes: BTreeMap<u32, String>,
    /// The tasks whose environment was edited in an unknown way. A doubt repeats no success.
    doubts: BTreeMap<u32, String>,
}

impl Outdated {
    /// Examines the results that `start` keeps. It executes `definition` and reruns `original`.
    pub(super) fn find(
        app: &AppState,
        original: &ArchivedRun,
        start: &StartRun,
        definition: &Definition,
    ) -> Result<Self, ApiError> {
        let mut kept = start.head_start.ended.iter().filter(|it| it.origin.is_some()).peekable();
        if kept.peek().is_none() {
            return Ok(Self::default());
        }
        let source = BackendDates(&*app.backend);
        let (values, dates) = (NewValues::of(start, definition, &source), Dates::new(&source));
        let Run { workflow, logical_time, .. } = &*original.run;
        let date = dates.get(workflow, *logical_time).map_err(StoreError)?.like(original.id);
        let reads = dates.outdated_reads(workflow, &date).map_err(StoreError)?;
        let (mut compared, mut found) = (BTreeMap::new(), Self::default());
        for task in kept {
            let id = &definition.tasks[task.task as usize].id;
            // The origin of a task that resumes is its child run.
            let origin = task.origin.filter(|_| task.end != TaskEnd::Cancelled);
            let holder = origin.map_or(original.id, |origin| origin.run);
            let changes = match compared.entry(holder) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(entry) => {
                    let mut run = app.run(holder)?.unwrap_or_else(|| original.clone());
                    if run.run.parent.is_some() {
                        let vars = vars_of(app, &run.run);
                        Arc::make_mut(&mut run.run).vars = vars;
                    }
                    entry.insert(values.against(run))
                }
            };
            let holds = date.task(id.as_str()).is_some_and(|cell| cell.run == Some(holder));
            let upstream =
                || match reads.iter().find(|it| holds && definition.own_id(it.0) == id)?.1 {
                    Staleness::Upstream(workflow, _) => Some(format!("the data of {workflow}")),
                    Staleness::Withdrawn(_) => Some("its withdrawn code".to_owned()),
                    Staleness::Task(_) => None,
                };
            let Difference { changed, unknown, .. } = changes.difference(id);
            let mut cause = changed.or_else(upstream).map(|value| format!("{value} has changed"));
            let has_child = origin.is_none() && task.journal.is_none();
            if let Some(child) = task.origin.filter(|_| has_child && cause.is_none()) {
                cause = other_writer(app, &date, id, child.run)?;
            }
            if let Some(cause) = cause {
                found.causes.insert(task.task, cause);
            } else if !matches!(task.end, TaskEnd::Succeeded | TaskEnd::Cancelled) {
                // The task did no work that the user could expect to see again.
            } else if let Some(value) = unknown {
                found.doubts.insert(task.task, format!("{value} has changed"));
            }
        }
        Ok(found)
    }

    /// Leaves out a task whose result the user has supplied.
    pub(super) fn except(&mut self, task: u32) {
        self.causes.remove(&task);
        self.doubts.remove(&task);
    }

    pub(super) fn tasks(&self) -> Vec<u32> {
        self.causes.keys().copied().collect()
    }

    /// Fails if `start`, unlike the rerun that was `asked` for, repeats a task that must run once.
    pub(super) fn check_once_only(
        &self,
        asked: &StartRun,
        start: &StartRun,
        ArchivedRun { run: earlier, definition, .. }: &ArchivedRun,
    ) -> Result<(), ApiError> {
        let ends = |start: &StartRun| -> BTreeMap<u32, TaskEnd> {
            start.head_start.ended.iter().map(|it| (it.task, it.end)).collect()
        };
        let (before, after, task) =
            (ends(asked), ends(start), |at: u32| &definition.tasks[at as usize]);
        let cause = self.causes.iter().find(|(at, _)| !after.contains_key(at));
        let mut repeated = before.iter().filter(|(at, end)| {
            matches!(end, TaskEnd::Succeeded | TaskEnd::Cancelled) && !after.contains_key(at)
        });
        let once_only = repeated.find(|(at, _)| {
            task(**at).declares_once() || earlier.tasks[**at as usize].once_only().is_some()
        });
        if let Some(((&first, cause), (&at, _))) = cause.zip(once_only) {
            let (first, id) = (&task(first).id, &task(at).id);
            let detail = format!(
                "{cause} since task {first} ran, so the rerun would repeat task {id}, \
                 whose `on_lost` forbids automatic repeats; to repeat it, retry with --from \
                 {first}, or keep its result with --keep-results"
            );
            return Err(ApiError::new(Code::Conflict, detail));
        }
        Ok(())
    }

    /// Names the results that `start` keeps although their values differ.
    pub(super) fn explain_kept(
        &self,
        start: &StartRun,
        definition: &Definition,
    ) -> Vec<ValidationIssue> {
        let kept: BTreeSet<u32> = start.head_start.ended.iter().map(|it| it.task).collect();
        let id = |at: &u32| definition.tasks[*at as usize].id.as_str();
        let changed = self.causes.iter().chain(&self.doubts).filter(|(at, _)| kept.contains(at));
        let changed = changed.take(WARNINGS_MAX).map(|(at, cause)| {
            let id = id(at);
            let mut ended = start.head_start.ended.iter();
            let message = if ended.any(|it| it.task == *at && it.end == TaskEnd::Cancelled) {
                format!("task {id} reruns only its unfinished work, although {cause}")
            } else {
                format!("task {id} is not rerun, although {cause}")
            };
            warning(Warning::OutdatedResult, message, format!("to rerun it too, retry from {id}"))
        });
        changed.collect()
    }
}

/// Describes a run that may have overwritten the finished `items` of a loop. A date keeps no record
/// of single items.
fn other_writer(
    app: &AppState,
    date: &Date,
    task: &Name,
    items: RunId,
) -> Result<Option<String>, ApiError> {
    let Some(own) = app.run(items)?.filter(|it| it.run.items().is_some()) else { return Ok(None) };
    let active = date.runs.iter().find(|run| run.ended.is_none()).map(|run| run.run);
    let other = active.or_else(|| date.task(task.as_str())?.run);
    let owner = own.run.parent.as_ref().map(|it| it.task.run);
    let Some(other) = other.filter(|&run| Some(run) != owner) else { return Ok(None) };
    let child = app.run(other)?.and_then(|it| {
        Some(it.run.tasks[it.definition.position(task.as_str())?].children.last()?.run)
    });
    let is_reused = |(own, other): (&Task, &Task)| {
        let source = own.reused_from().map_or(items, |it| it.run);
        own.end() != Some(TaskEnd::Succeeded)
            || other.reused_from().is_some_and(|it| it.run == source)
    };
    let child = child.map(|id| app.run(id)).transpose()?.flatten();
    let is_intact = child.is_some_and(|it| own.run.tasks.iter().zip(&it.run.tasks).all(is_reused));
    Ok((!is_intact).then(|| format!("run {other} has been started for the same date")))
}

/// Returns a run's variables, including those inherited from its parent runs.
pub(super) fn vars_of(app: &AppState, past: &Run) -> BTreeMap<Name, Json> {
    let parent = past.owning_parent();
    let around = parent.and_then(|parent| run::find(app, parent.task.run).ok());
    let mut vars = around.map(|around| vars_of(app, &around.run)).unwrap_or_default();
    vars.extend(past.vars.clone());
    vars
}
