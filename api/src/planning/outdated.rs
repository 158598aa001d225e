//! Finds the results of a finished run that a rerun must not reuse.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use quorate_model::command::StartRun;
use quorate_model::plan::{Dates, NewValues};
use quorate_model::workflow::{Definition, OnLost};
use quorate_model::{ArchivedRun, Date, Json, Name, Run, Staleness, TaskEnd};
use quorate_wire::error::{Code, ValidationIssue};

use super::issue::warning;
use crate::backend::StoreError;
use crate::resource::date::BackendDates;
use crate::resource::run;
use crate::server::context::AppState;
use crate::server::error::ApiError;

/// The most tasks that get a warning of their own.
const WARNINGS_MAX: usize = 10;

/// The outdated tasks by position, each with a cause such as "parameter x has changed".
pub(super) struct Outdated(BTreeMap<u32, String>);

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
            return Ok(Self(BTreeMap::new()));
        }
        let source = BackendDates(&*app.backend);
        let (values, dates) = (NewValues::of(start, definition, &source), Dates::new(&source));
        let Run { workflow, logical_time, .. } = &*original.run;
        let date = dates.get(workflow, *logical_time).map_err(StoreError)?.like(original.id);
        let reads = dates.outdated_reads(workflow, &date).map_err(StoreError)?;
        let (mut compared, mut found) = (BTreeMap::new(), BTreeMap::new());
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
            let upstream = || match reads.get(id).filter(|_| holds)? {
                Staleness::Upstream(workflow, _) => Some(format!("the data of {workflow}")),
                Staleness::Task(_) => None,
            };
            let changed = changes.of_task(id).or_else(upstream);
            let mut cause = changed.map(|value| format!("{value} has changed"));
            if let Some(child) = task.origin.filter(|_| origin.is_none() && cause.is_none()) {
                cause = app.run(child.run)?.and_then(|it| other_writer(&date, id, &it.run));
            }
            found.extend(cause.map(|it| (task.task, it)));
        }
        Ok(Self(found))
    }

    /// Leaves out a task whose result the user has supplied.
    pub(super) fn except(&mut self, task: u32) {
        self.0.remove(&task);
    }

    pub(super) fn tasks(&self) -> Vec<u32> {
        self.0.keys().copied().collect()
    }

    /// Explains how `start` differs from the rerun that was `asked` for. Fails if it would repeat
    /// a task that must run only once.
    pub(super) fn explain(
        &self,
        asked: &StartRun,
        start: &StartRun,
        ArchivedRun { run: earlier, definition, .. }: &ArchivedRun,
    ) -> Result<Vec<ValidationIssue>, ApiError> {
        let ends = |start: &StartRun| -> BTreeMap<u32, TaskEnd> {
            start.head_start.ended.iter().map(|it| (it.task, it.end)).collect()
        };
        let (before, after, task) =
            (ends(asked), ends(start), |at: u32| &definition.tasks[at as usize]);
        let cause = self.0.iter().find(|(at, _)| !after.contains_key(at));
        let mut repeated = before.iter().filter(|(at, end)| {
            matches!(end, TaskEnd::Succeeded | TaskEnd::Cancelled) && !after.contains_key(at)
        });
        let once_only = repeated.find(|(at, _)| {
            task(**at).on_lost != OnLost::Retry
                || earlier.tasks[**at as usize].once_only().is_some()
        });
        if let Some(((&first, cause), (&at, _))) = cause.zip(once_only) {
            let (first, id) = (&task(first).id, &task(at).id);
            let detail = format!(
                "{cause} since task {first} ran, so the rerun would repeat task {id}, \
                 whose `on_lost` forbids automatic repeats; to repeat it, retry with --from \
                 {first}, or select one task with --only"
            );
            return Err(ApiError::new(Code::Conflict, detail));
        }
        let explain = |(&at, cause): (&u32, &String)| {
            let id = &task(at).id;
            if after.contains_key(&at) {
                let message = format!("task {id} is not rerun, although {cause}");
                warning(message, format!("to rerun it too, retry from {id}"))
            } else {
                let message = format!("task {id} runs again in full, because {cause}");
                warning(message, "to keep its result, select a task with --only".to_owned())
            }
        };
        Ok(self.0.iter().take(WARNINGS_MAX).map(explain).collect())
    }
}

/// Describes a run that may have overwritten the finished `items` of a loop. A date keeps no record
/// of single items.
fn other_writer(date: &Date, task: &Name, items: &Run) -> Option<String> {
    let owner = items.items().and(items.parent.as_ref())?.task.run;
    let active = date.runs.iter().find(|run| run.ended.is_none()).map(|run| run.run);
    let other = active.or(date.task(task.as_str())?.run).filter(|&run| run != owner)?;
    Some(format!("run {other} has been started for the same date"))
}

/// Returns a run's variables, including those inherited from its parent runs.
pub(super) fn vars_of(app: &AppState, past: &Run) -> BTreeMap<Name, Json> {
    let parent = past.owning_parent();
    let around = parent.and_then(|parent| run::find(app, parent.task.run).ok());
    let mut vars = around.map(|around| vars_of(app, &around.run)).unwrap_or_default();
    vars.extend(past.vars.clone());
    vars
}
