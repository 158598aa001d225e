//! Checks the waits that a rerun reuses, or that a partial run leaves out.
//!
//! Such a wait no longer protects its downstream tasks from an upstream date that is incomplete.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_model::command::{StartRun, WorkflowSource};
use quorate_model::workflow::Definition;
use quorate_model::{ManualAction, Name, ReusedTask, TaskEnd, Trigger};
use quorate_wire::error::{Code, ValidationIssue};

use super::issue::warning;
use crate::resource::date;
use crate::server::context::AppState;
use crate::server::error::ApiError;
use crate::server::request::RequestContext;

/// Refuses a run that would start a task behind an unmet wait. Edition 1 only gets warnings.
pub(crate) async fn check(
    context: &RequestContext,
    start: &StartRun,
) -> Result<Vec<ValidationIssue>, ApiError> {
    let definition = (!start.head_start.ended.is_empty()).then(|| definition_of(context, start));
    let Some(definition) = definition.flatten() else { return Ok(Vec::new()) };
    let waits = bypassed(&context.app, start, &definition)?;
    if waits.is_empty() {
        return Ok(Vec::new());
    }
    let verb = if matches!(start.trigger, Trigger::Retry { .. }) { "retry" } else { "submit" };
    let start = start.clone();
    let unmet = date::read(&context.app, move |dates| {
        let mut unmet = Vec::new();
        for at in waits {
            let found = dates.unmet(&start, &definition, at)?;
            unmet.extend(found.map(|found| (definition.tasks[at].id.clone(), found.clone())));
        }
        Ok(unmet)
    });
    let mut warnings = Vec::new();
    for (task, dependency) in unmet.await? {
        let upstream = dependency.workflow;
        let message = format!("the run bypasses task {task}, whose wait for {upstream} is not met");
        let help =
            format!("check `quorate dates {upstream}`, or {verb} with --from {task} to wait");
        if *dependency.every_time {
            return Err(ApiError::new(Code::Conflict, format!("{message}; {help}")));
        }
        warnings.push(warning(message, help));
    }
    Ok(warnings)
}

/// Returns `None` for a file of the caller that waits for a workflow which the caller cannot read.
/// The result of the check would reveal the state of that workflow.
fn definition_of(context: &RequestContext, start: &StartRun) -> Option<Arc<Definition>> {
    match &start.source {
        WorkflowSource::Stored { name, version } => {
            context.app.with_state(|state| state.version_definition(name, *version))
        }
        WorkflowSource::Executed { definition, .. } => Some(Arc::new(definition.clone())),
        WorkflowSource::Inline { definition, .. } | WorkflowSource::Unsaved { definition, .. } => {
            let mut waits = definition.tasks.iter().filter_map(|task| task.action.wait());
            waits
                .all(|wait| wait.dependencies().all(|it| context.caller.may_read(&it.workflow)))
                .then(|| Arc::new(definition.clone()))
        }
    }
}

/// Returns the waits that count as met without running, and are upstream of a task that runs.
fn bypassed(
    app: &AppState,
    start: &StartRun,
    definition: &Definition,
) -> Result<Vec<usize>, ApiError> {
    let tasks = &definition.tasks;
    // A task that is listed as cancelled resumes.
    let kept = start.head_start.ended.iter().filter(|kept| kept.end != TaskEnd::Cancelled);
    let kept: BTreeMap<_, _> = kept.map(|kept| (kept.task as usize, kept)).collect();
    let runs = |at: &usize| tasks[*at].hook.is_none() && !kept.contains_key(at);
    let mut open: Vec<_> = (0..tasks.len()).filter(runs).collect();
    let (mut seen, mut waits) = (BTreeSet::new(), Vec::new());
    while let Some(at) = open.pop() {
        let spec = &tasks[at];
        open.extend(spec.needs.iter().map(|&need| need as usize).filter(|&need| seen.insert(need)));
        if let Some(kept) = kept.get(&at).filter(|_| !spec.disabled)
            && spec.action.wait().is_some_and(|wait| wait.dependencies().next().is_some())
            && matches!(kept.end, TaskEnd::Succeeded | TaskEnd::Disabled)
            && !was_waived(app, kept, &spec.id)?
        {
            waits.push(at);
        }
    }
    Ok(waits)
}

/// Whether a user ended the wait, in its run or in a rerun.
fn was_waived(app: &AppState, kept: &ReusedTask, id: &Name) -> Result<bool, ApiError> {
    let origin = kept.origin.map(|origin| app.run(origin.run)).transpose()?.flatten();
    let task =
        origin.as_ref().and_then(|it| it.run.tasks.get(it.definition.position(id.as_str())?));
    Ok(task.is_some_and(|task| {
        task.end() != Some(TaskEnd::Succeeded)
            || task.decision.as_ref().is_some_and(|made| made.verdict != ManualAction::Retry)
    }))
}
