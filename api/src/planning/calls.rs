//! Warns where a rerun or a repair repeats work that a sub-workflow has already done.

use std::collections::{BTreeSet, VecDeque};

use quorate_model::plan::Dates;
use quorate_model::workflow::Action;
use quorate_model::{ArchivedRun, RunId, TaskEnd};
use quorate_wire::error::ValidationIssue;

use super::issue::warning;
use super::latest;
use crate::backend::StoreError;
use crate::resource::date::BackendDates;
use crate::server::context::AppState;
use crate::server::error::ApiError;

/// The most child runs that are read for the warnings of one run.
const CALLS_MAX: usize = 50;

/// Examines failed child runs at all levels. `calls` has the child run of each task that resumes.
pub(crate) fn repeated_work(
    app: &AppState,
    calls: impl Iterator<Item = RunId>,
) -> Result<BTreeSet<String>, ApiError> {
    let source = BackendDates(&*app.backend);
    let (dates, mut open, mut found) =
        (Dates::new(&source), VecDeque::from_iter(calls), BTreeSet::new());
    for _ in 0..CALLS_MAX {
        let Some(id) = open.pop_front() else { break };
        let Some(child) = app.run(id)? else { continue };
        // Of another namespace, a caller may learn only what became of its own call.
        let (name, is_own) = (&child.run.workflow, child.run.owning_parent().is_some());
        if child.run.items().is_none() {
            let repeats = dates.repeats_of_call(&child).map_err(StoreError)?;
            if repeats.iter().any(|&(_, is_rerun)| is_rerun || is_own) {
                found.insert(format!(
                    "sub-workflow {name} has already run again for this date, and this run repeats \
                     that work"
                ));
            }
            if is_own && has_new_version(app, &child)? {
                found.insert(format!(
                    "sub-workflow {name} has a new version, so it runs again in full, including \
                     work that succeeded"
                ));
            }
        }
        let failed =
            child.run.tasks.iter().filter(|it| is_own && it.end().is_some_and(TaskEnd::is_failure));
        open.extend(failed.filter_map(|it| Some(it.children.last()?.run)).take(CALLS_MAX));
    }
    Ok(found)
}

fn has_new_version(
    app: &AppState,
    ArchivedRun { run, .. }: &ArchivedRun,
) -> Result<bool, ApiError> {
    let latest = app.with_state(|state| latest::find(state, &run.workflow));
    let is_old = latest.is_some_and(|(version, _)| version != run.version);
    let Some(parent) = run.parent.as_ref().filter(|_| is_old) else { return Ok(false) };
    Ok(app.run(parent.task.run)?.is_some_and(|caller| {
        let action = &caller.definition.tasks[parent.task.position()].action;
        matches!(action, Action::Workflow(call) if call.version.is_none())
    }))
}

/// Warns about the rerun of a failed sub-workflow run by itself, whose result reaches no caller.
pub(crate) fn without_caller(
    app: &AppState,
    child: &ArchivedRun,
) -> Result<Option<ValidationIssue>, ApiError> {
    let has_failed = child.run.tasks.iter().any(|it| it.end().is_some_and(TaskEnd::is_failure));
    if !has_failed || !child.run.parent.as_ref().is_some_and(|parent| parent.is_awaited) {
        return Ok(None);
    }
    let repeats = Dates::new(&BackendDates(&*app.backend)).repeats_of_call(child);
    let message = match repeats.map_err(StoreError)?.pop() {
        Some((later, _)) => format!("run {later} has already repeated this call"),
        None => {
            "the caller of this run stays failed, and its own retry repeats this work".to_owned()
        }
    };
    Ok(Some(warning(message, "to do the work once, retry only the calling run".to_owned())))
}
