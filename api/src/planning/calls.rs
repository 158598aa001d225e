//! Warns where a rerun or a repair repeats work that a sub-workflow has already done.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use quorate_model::plan::{self, Dates, RerunScope};
use quorate_model::workflow::{Action, Definition};
use quorate_model::{ArchivedRun, RunId, Task, TaskEnd};
use quorate_spec::Warning;
use quorate_wire::error::ValidationIssue;

use super::issue::warning;
use super::latest;
use crate::backend::StoreError;
use crate::resource::date::BackendDates;
use crate::server::context::AppState;
use crate::server::error::ApiError;

/// The most child runs that are read for the warnings of one run.
const CALLS_MAX: usize = 50;

/// Examines failed child runs at all levels. `calls` has the child run of each task that resumes,
/// and whether the task keeps its results.
pub(crate) fn repeated_work(
    app: &AppState,
    calls: impl Iterator<Item = (RunId, bool)>,
) -> Result<BTreeSet<String>, ApiError> {
    let source = BackendDates(&*app.backend);
    let (dates, mut open, mut found) =
        (Dates::new(&source), VecDeque::from_iter(calls), BTreeSet::new());
    for _ in 0..CALLS_MAX {
        let Some((id, keeps)) = open.pop_front() else { break };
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
            if is_own {
                found.extend(repeated_in_call(app, &child, keeps)?);
            }
        }
        let failed =
            child.run.tasks.iter().filter(|it| is_own && it.end().is_some_and(TaskEnd::is_failure));
        open.extend(failed.filter_map(|it| Some((it.children.last()?.run, keeps))).take(CALLS_MAX));
    }
    Ok(found)
}

/// Describes the successes of a sub-workflow run that its next call repeats.
fn repeated_in_call(
    app: &AppState,
    child: &ArchivedRun,
    keeps: bool,
) -> Result<Vec<String>, ApiError> {
    let (name, mut found) = (&child.run.workflow, Vec::new());
    let Some(parent) = &child.run.parent else { return Ok(found) };
    let Some(caller) = app.run(parent.task.run)? else { return Ok(found) };
    let spec = &caller.definition.tasks[parent.task.position()];
    let follows_latest = matches!(&spec.action, Action::Workflow(call) if call.version.is_none());
    let latest = app.with_state(|state| latest::find(state, name));
    let is_newer = |(version, it): &(u32, Arc<Definition>)| {
        *version != child.run.version && !it.restates(&child.definition)
    };
    let newer = latest.filter(|it| follows_latest && is_newer(it));
    let callee = Arc::clone(newer.as_ref().map_or(&child.definition, |it| &it.1));
    let resumes = keeps || !(newer.is_some() || plan::passes_run_id(spec, &callee));
    let kept =
        if resumes { plan::resumed_results(child, &callee, keeps) } else { Default::default() };
    for at in plan::unselected_work(&callee, &kept, RerunScope::Failed) {
        let id = &callee.tasks[at as usize].id;
        let Some(old) = child.definition.position(id.as_str()) else { continue };
        if found.len() < CALLS_MAX && has_success(app, &child.run.tasks[old])? {
            found.push(format!(
                "task {id} of {name} runs again in full, including work that succeeded"
            ));
        }
    }
    if newer.is_some() && !keeps && !found.is_empty() {
        found.push(format!(
            "sub-workflow {name} has a new version, so it runs again in full, including work that \
             succeeded"
        ));
    }
    Ok(found)
}

/// Whether a task, or one of its items or sub-workflow tasks, may have succeeded.
pub(super) fn has_success(app: &AppState, task: &Task) -> Result<bool, ApiError> {
    let is_done = |task: &Task| task.end() == Some(TaskEnd::Succeeded);
    // A task that has not resumed yet has its earlier child run as its origin.
    let child_of = |task: &Task| {
        let earlier = task.origin.filter(|it| it.started_at.is_none()).map(|it| it.run);
        let earlier = earlier.filter(|_| task.end() == Some(TaskEnd::Cancelled));
        task.children.last().map(|it| it.run).or(earlier)
    };
    if is_done(task) {
        return Ok(true);
    }
    let mut open = VecDeque::from_iter(child_of(task));
    for _ in 0..CALLS_MAX {
        let Some(id) = open.pop_front() else { return Ok(false) };
        let Some(ArchivedRun { run, definition, .. }) = app.run(id)? else { continue };
        let tasks = run.tasks.iter().zip(&definition.tasks).filter(|(_, spec)| spec.hook.is_none());
        // The tasks of another namespace are private.
        if run.owning_parent().is_none() || tasks.clone().any(|(task, _)| is_done(task)) {
            return Ok(true);
        }
        open.extend(tasks.filter_map(|(task, _)| child_of(task)));
    }
    Ok(true)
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
    Ok(Some(warning(
        Warning::RetryWithoutCaller,
        message,
        "to do the work once, retry only the calling run".to_owned(),
    )))
}
