//! Plans the rerun of a finished run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_model::command::{StartRun, WorkflowSource};
use quorate_model::plan::{self, RerunScope};
use quorate_model::workflow::{Definition, TaskDefinition};
use quorate_model::{
    ArchivedRun, Json, Name, OUTPUT_BYTES_MAX, Run, RunId, Task, TaskEnd, Trigger,
};
use quorate_wire::error::{Code, ValidationIssue};
use quorate_wire::request::{Attribution, RetryRunRequest, RetryScope, RetryVersion};
use uuid::Uuid;

use super::issue::{refused, warning};
use super::latest;
use super::params::{self, read};
use super::safeguard::{Marks, Safeguard};
use crate::resource::run;
use crate::server::body::invalid;
use crate::server::context::AppState;
use crate::server::error::{ApiError, no_such_workflow};
use crate::server::request::RequestContext;

/// Plans a rerun, and checks it against the safeguards for the caller. Also returns warnings.
pub(crate) fn checked_rerun(
    context: &RequestContext,
    body: RetryRunRequest,
    version: Option<RetryVersion>,
    attribution: Attribution,
    original: &ArchivedRun,
) -> Result<(StartRun, Vec<ValidationIssue>), ApiError> {
    let (app, safeguard) = (&*context.app, Safeguard::of(context));
    let is_moved = version == Some(RetryVersion::Latest) && original.run.has_ended();
    let earlier = &if is_moved { on_latest(app, original)? } else { original.clone() };
    let marks = resolve_marks(&body, earlier)?;
    let mut start = plan_rerun(&body, &marks, app, earlier, attribution)?;
    let (has_params, is_other) =
        (!body.params.is_empty(), earlier.definition != original.definition);
    let overrides = read(&earlier.definition, body.params).map_err(refused)?;
    if is_other || !overrides.is_empty() {
        let mut given = if is_other {
            let schedule = original.run.schedule().map(|id| id.name);
            latest::params(app, original, &earlier.definition, schedule.as_ref())
        } else {
            start.params.value().as_object().cloned().unwrap_or_default()
        };
        given.extend(overrides);
        start = params::with_params(app, start, &earlier.definition, &given).map_err(refused)?;
    }
    if has_params || start.params != original.run.params {
        // The parameters changed, so items that ran with the old values are rerun.
        start.head_start.ended.retain(|task| task.end != TaskEnd::Cancelled);
    }
    let mut warnings = outdated(earlier, &start);
    if is_other {
        let (name, version) = (earlier.run.workflow.clone(), earlier.run.version);
        start.source = WorkflowSource::Stored { name, version };
        warnings.extend(changed_tasks(earlier, &start)?);
        // Overrides that were accepted for the old version may have another effect in this one.
        safeguard.check_start(&start, &earlier.definition, None)?;
    } else if let Some(newer) = latest::newer_than(app, &original.run).filter(|_| version.is_none())
    {
        let old = original.run.version;
        let message = format!("this rerun uses version {old}, but version {newer} is the latest");
        warnings.push(warning(message, "to use it, retry with --version latest".to_owned()));
    }
    safeguard.check_marks(&marks, earlier, &start)?;
    safeguard.check_start(&start, &earlier.definition, Some(earlier))?;
    Ok((start, warnings))
}

/// Returns a finished run as if it had executed the latest version.
fn on_latest(app: &AppState, original: &ArchivedRun) -> Result<ArchivedRun, ApiError> {
    let ArchivedRun { id, run: past, .. } = original;
    if past.is_unsaved() {
        let why = format!("run {id} executed an unsaved file; submit the new file instead");
        return Err(invalid("version", why));
    }
    if let Some(parent) = &past.parent {
        let why = format!("run {} started this run; retry that run instead", parent.task.run);
        return Err(invalid("version", why));
    }
    let found = app.with_state(|state| latest::find(state, &past.workflow));
    let (version, definition) = found.ok_or_else(|| no_such_workflow(&past.workflow))?;
    let mut moved = plan::carry_over(original, &definition);
    let run = Arc::make_mut(&mut moved.run);
    run.version = version;
    run.labels =
        definition.labels.clone().into_iter().chain(latest::own_labels(original)).collect();
    Ok(moved)
}

/// Warns about the tasks that run because the latest version has no result for them. Fails if the
/// rerun depends on such a task and leaves it out.
fn changed_tasks(moved: &ArchivedRun, start: &StartRun) -> Result<Vec<ValidationIssue>, ApiError> {
    let (tasks, version) = (&moved.definition.tasks, moved.run.version);
    let mut runs: Vec<bool> = tasks.iter().map(|task| task.hook.is_none()).collect();
    for kept in &start.head_start.ended {
        runs[kept.task as usize] = kept.end == TaskEnd::Cancelled;
    }
    let mut open: Vec<usize> = (0..tasks.len()).filter(|&at| runs[at]).collect();
    let (mut seen, mut warnings) = (BTreeSet::new(), Vec::new());
    while let Some(at) = open.pop() {
        if !seen.insert(at) {
            continue;
        }
        open.extend(tasks[at].needs.iter().map(|&need| need as usize));
        if moved.run.tasks[at].end().is_none() {
            let id = &tasks[at].id;
            let message = format!("task {id} has no result that fits version {version}");
            if !runs[at] {
                return Err(ApiError::new(Code::Conflict, format!("{message}; retry from {id}")));
            }
            warnings.push(warning(message, "the rerun includes this task".to_owned()));
        }
    }
    Ok(warnings)
}

/// Resolves the selected tasks.
fn resolve_scope(body: &RetryRunRequest, definition: &Definition) -> Result<RerunScope, ApiError> {
    match (&body.scope, &body.from, &body.only) {
        (None | Some(RetryScope::Failed), None, None) => Ok(RerunScope::Failed),
        (Some(RetryScope::All), None, None) => Ok(RerunScope::All),
        (None, Some(from), None) => {
            params::position(definition, "from", from).map(RerunScope::From)
        }
        (None, None, Some(only)) => {
            params::position(definition, "only", only).map(RerunScope::Only)
        }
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
        let at = params::position(definition, "mark_success", name)?;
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
    body: &RetryRunRequest,
    marks: &Marks,
    app: &AppState,
    earlier: &ArchivedRun,
    attribution: Attribution,
) -> Result<StartRun, ApiError> {
    let ArchivedRun { id, run: past, definition } = earlier;
    let scope = resolve_scope(body, definition)?;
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
    if past.is_imported() && start.head_start.ended.iter().any(|task| task.origin.is_some()) {
        let detail = format!(
            "run {id} is an imported result, which has no outputs to reuse; rerun all tasks, or \
             use `quorate repair`"
        );
        return Err(ApiError::new(Code::Conflict, detail).of_run(*id));
    }
    let (Attribution { by, reason }, since) = (attribution, past.data_since());
    let reason = reason_with_marks(reason, body);
    let (trigger, vars) = (Trigger::Retry { of: *id, by, reason, since }, vars_of(app, past));
    Ok(StartRun { trigger, vars, ..start })
}

/// Returns a run's variables, including those inherited from its parent runs, because the rerun has
/// no parent.
fn vars_of(app: &AppState, past: &Run) -> BTreeMap<Name, Json> {
    let parent = past.owning_parent();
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
        let text = latest::text_of(definition, spec);
        let param = changed.iter().find(|name| latest::may_read(&text, "params", name))?;
        let id = &spec.id;
        let message = format!("task {id} ran with a different value of {param} and is not rerun");
        Some(warning(message, format!("to rerun it too, retry from {id}")))
    };
    if changed.is_empty() { Vec::new() } else { done.filter_map(warn).collect() }
}
