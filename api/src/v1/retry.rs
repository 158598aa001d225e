//! Reruns of finished runs.

use std::collections::BTreeMap;

use quorate_model::command::StartRun;
use quorate_model::plan::{self, RerunScope};
use quorate_model::workflow::{Definition, TaskDefinition};
use quorate_model::{
    ArchivedRun, Json, Name, OUTPUT_BYTES_MAX, Run, RunId, Task, TaskEnd, Trigger,
};
use quorate_wire::error::{Code, ValidationIssue};
use quorate_wire::request::{Attribution, RetryRunRequest, RetryScope};
use uuid::Uuid;

use super::approval::read;
use super::document::refused;
use super::safeguard::{Marks, Safeguard};
use super::{run, start};
use crate::server::body::invalid;
use crate::server::context::AppState;
use crate::server::error::ApiError;
use crate::server::request::{Path, RequestContext, WriteRequest};
use crate::server::response::ApiResult;

pub(super) async fn retry(Path(id): Path<RunId>, write: WriteRequest) -> ApiResult {
    write.context.query(&[])?;
    let (body, attribution): (RetryRunRequest, _) = write.fields()?;
    let is_dry = body.dry_run;
    write.context.app.backend.catch_up().await?;
    let earlier = run::find(&write.context.app, id)?;
    let workflow = earlier.run.workflow.clone();
    let start = checked_rerun(&write.context, body, attribution, &earlier);
    let warnings = start.as_ref().map_or_else(|_| Vec::new(), |start| outdated(&earlier, start));
    start::begin(&write, start, is_dry, workflow, warnings).await
}

/// Plans a rerun, and checks it against the safeguards for the caller.
pub(super) fn checked_rerun(
    context: &RequestContext,
    body: RetryRunRequest,
    attribution: Attribution,
    earlier: &ArchivedRun,
) -> Result<StartRun, ApiError> {
    let marks = resolve_marks(&body, earlier)?;
    let start = plan_rerun(body, &marks, &context.app, earlier, attribution)?;
    let safeguard = Safeguard::of(context);
    safeguard.check_marks(&marks, earlier, &start)?;
    safeguard.check_start(&start, &earlier.definition, Some(earlier))?;
    Ok(start)
}

/// Resolves the selected tasks.
fn resolve_scope(body: &RetryRunRequest, definition: &Definition) -> Result<RerunScope, ApiError> {
    match (&body.scope, &body.from, &body.only) {
        (None | Some(RetryScope::Failed), None, None) => Ok(RerunScope::Failed),
        (Some(RetryScope::All), None, None) => Ok(RerunScope::All),
        (None, Some(from), None) => start::position(definition, "from", from).map(RerunScope::From),
        (None, None, Some(only)) => start::position(definition, "only", only).map(RerunScope::Only),
        _ => Err(invalid("scope", "set only one of scope, from and only")),
    }
}

/// Resolves `mark_success` to task positions and outputs.
fn resolve_marks(body: &RetryRunRequest, earlier: &ArchivedRun) -> Result<Marks, ApiError> {
    let ArchivedRun { id, run: past, definition } = earlier;
    let mut marks = Marks::new();
    for (name, outputs) in &body.mark_success {
        if resolve_scope(body, definition)? != RerunScope::Failed {
            return Err(invalid("mark_success", "cannot be combined with scope all, from or only"));
        }
        let at = start::position(definition, "mark_success", name)?;
        let end = past.tasks.get(at as usize).and_then(Task::end);
        // `plan_rerun` explains an unfinished run.
        if past.has_ended()
            && end.is_none_or(|end| !end.is_failure() || end == TaskEnd::UpstreamFailed)
        {
            let detail = format!("task {name} did not fail; mark only the tasks that failed");
            return Err(ApiError::new(Code::Conflict, detail).of_run(*id));
        }
        let outputs = (!outputs.is_empty()).then(|| Json::new(&outputs.clone().into()));
        if outputs.as_ref().is_some_and(|outputs| outputs.as_str().len() > OUTPUT_BYTES_MAX) {
            let message = format!("the outputs of {name} exceed {OUTPUT_BYTES_MAX} bytes");
            return Err(invalid("mark_success", message));
        }
        marks.insert(at, outputs);
    }
    Ok(marks)
}

/// Adds the marked tasks to the reason for a rerun, which is their record.
fn reason_with_marks(reason: String, body: &RetryRunRequest) -> String {
    if body.mark_success.is_empty() {
        return reason;
    }
    let tasks: Vec<&str> = body.mark_success.keys().map(String::as_str).collect();
    let separator = if reason.is_empty() { "" } else { ": " };
    format!("marked {} as succeeded{separator}{reason}", tasks.join(", "))
}

fn plan_rerun(
    body: RetryRunRequest,
    marks: &Marks,
    app: &AppState,
    earlier: &ArchivedRun,
    attribution: Attribution,
) -> Result<StartRun, ApiError> {
    let ArchivedRun { id, run: past, definition } = earlier;
    let scope = resolve_scope(&body, definition)?;
    if !past.has_ended() {
        let detail = format!("run {id} has not finished; retry its tasks individually");
        return Err(ApiError::new(Code::RunGoesOn, detail).of_run(*id));
    }
    if let Some(parent) = past.parent.as_ref().filter(|parent| parent.items.is_some()) {
        let (task, of) = (&parent.name, parent.task.run);
        let detail = format!("run {id} belongs to task {task} of run {of}; retry that run instead");
        return Err(ApiError::new(Code::Conflict, detail).of_run(of));
    }
    let new = RunId(Uuid::now_v7());
    let start = if marks.is_empty() {
        plan::rerun(new, earlier, scope)
    } else {
        plan::rerun_marked(new, earlier, marks)
    };
    let start = start.ok_or_else(|| {
        let detail = format!("run {id} has no failed tasks; use scope all to rerun every task");
        ApiError::new(Code::NothingFailed, detail).of_run(*id)
    })?;
    let (Attribution { by, reason }, since) = (attribution, past.data_since());
    let reason = reason_with_marks(reason, &body);
    let (trigger, vars) = (Trigger::Retry { of: *id, by, reason, since }, vars_of(app, past));
    let start = StartRun { trigger, vars, ..start };
    if body.params.is_empty() {
        return Ok(start);
    }
    // The parameters changed, so items that ran with the old values are rerun.
    let mut start = start;
    start.head_start.ended.retain(|task| task.end != TaskEnd::Cancelled);
    // Start from the original parameters and apply the overrides.
    let mut all = start.params.value().as_object().cloned().unwrap_or_default();
    all.extend(read(definition, body.params).map_err(refused)?);
    start::with_params(app, start, definition, &all).map_err(refused)
}

/// Returns a run's variables, including those inherited from its parent runs, because the rerun has
/// no parent.
fn vars_of(app: &AppState, past: &Run) -> BTreeMap<Name, Json> {
    let parent = past.parent.as_ref().filter(|parent| parent.is_awaited);
    let around = parent.and_then(|parent| run::find(app, parent.task.run).ok());
    let mut vars = around.map(|around| vars_of(app, &around.run)).unwrap_or_default();
    vars.extend(past.vars.clone());
    vars
}

/// Warns about reused tasks that refer to a parameter whose value changed.
fn outdated(earlier: &ArchivedRun, start: &StartRun) -> Vec<ValidationIssue> {
    let ArchivedRun { run: past, definition, .. } = earlier;
    let (then, now) = (past.params.value(), start.params.value());
    let names = definition.params.keys().map(Name::as_str);
    let changed: Vec<&str> = names.filter(|&name| then.get(name) != now.get(name)).collect();
    let done = start.head_start.ended.iter().filter(|task| task.origin.is_some());
    let done = done.filter_map(|task| definition.tasks.get(task.task as usize));
    let warn = |spec: &TaskDefinition| {
        let param = changed.iter().find(|name| mentions(spec, name))?;
        let id = &spec.id;
        let message = format!("task {id} ran with a different value of {param} and is not rerun");
        let help = Some(format!("to rerun it too, retry from {id}"));
        Some(ValidationIssue {
            severity: "warning".to_owned(),
            message,
            help,
            ..ValidationIssue::default()
        })
    };
    if changed.is_empty() { Vec::new() } else { done.filter_map(warn).collect() }
}

/// Whether a task's definition refers to a parameter.
fn mentions(spec: &TaskDefinition, param: &str) -> bool {
    let text = serde_json::to_string(spec).unwrap_or_default();
    let word = format!("params.{param}");
    let goes_on = |rest: &str| rest.starts_with(|c: char| c.is_alphanumeric() || c == '_');
    text.match_indices(&word).any(|(at, _)| !goes_on(&text[at + word.len()..]))
}
