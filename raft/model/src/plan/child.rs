//! Plans the child runs of sub-workflow and `for_each` tasks, and collects their outputs.

use std::collections::BTreeMap;

use quorate_expression::{ExpressionError, parse_json};
use serde_json::Value;
use sha2::{Digest, Sha256};
use uuid::Builder;

use super::expression::{Rendering, TaskScope, TemplateError, render_outputs};
use super::secret::check_call;
use crate::apply::command::{ChildWork, Command, StartChild, TakeOutputs};
use crate::state::State;
use crate::types::child::NESTING_MAX;
use crate::types::id::{Attempt, Json, RunId, TaskId, UnixMs};
use crate::types::reuse::ReusedTasks;
use crate::types::task::Task;
use crate::types::workflow::{Action, Call, ForEach, ITEMS_BYTES_MAX, ITEMS_MAX};

/// The most bytes of a non-list value quoted in the error.
const TEXT_SHOWN_MAX: usize = 60;

/// The command that collects the outputs of a task's child run, once that run has finished.
pub(super) fn outputs(state: &State, task: TaskId) -> Option<Command> {
    let child = state.task(task).ok()?.child().filter(|child| child.ended.is_some())?;
    let run = state.runs().get(&child.run)?;
    let outputs = render_outputs(state.definition(run.definition), child.run, run);
    Some(Command::TakeOutputs(TakeOutputs { task, outputs }))
}

/// Plans a task's child run. The caller must still validate the parameters, fill in defaults and
/// evaluate the concurrency key.
pub(super) fn start(
    state: &State,
    rendering: &mut Rendering,
    task: TaskId,
) -> Result<Command, TemplateError> {
    let definition = state.task_definition(task).ok();
    let work = match definition.map(|definition| (&definition.for_each, &definition.action)) {
        Some((Some(each), _)) => ChildWork::Items(items(state, rendering, task, each)?),
        Some((None, _)) | None => workflow(state, rendering, task)?,
    };
    let nesting = state.runs().get(&task.run).and_then(|run| run.parent.as_ref());
    if nesting.is_some_and(|parent| parent.depth >= NESTING_MAX) {
        let reason = format!(
            "the run would be nested more than {NESTING_MAX} levels deep; does a workflow \
             call itself?"
        );
        return Err(failed("workflow", reason));
    }
    let begun = state.task(task).map_or(0, |found| found.attempts_begun.0);
    let attempt = Attempt(begun.saturating_add(1));
    let run = run_id(task, attempt, state.now());
    Ok(Command::StartChild(StartChild { task, attempt, run, work }))
}

fn failed(place: &str, reason: String) -> TemplateError {
    TemplateError { place: place.to_owned(), reason: ExpressionError::Failed { reason } }
}

fn workflow(
    state: &State,
    rendering: &mut Rendering,
    task: TaskId,
) -> Result<ChildWork, TemplateError> {
    let Some(Action::Workflow(call)) = TaskScope::of(state, task).map(|scope| &scope.task.action)
    else {
        return Err(failed("workflow", "the task does not name a workflow".to_owned()));
    };
    let Call { workflow, version, params, .. } = call;
    state.check_task_grants(task).map_err(|error| failed("workflow", error.to_string()))?;
    let Some(found) = state.workflows().get(workflow) else {
        let reason = format!(
            "workflow {workflow} not found; create it first: quorate apply -f \
             {}.quorate.yaml",
            workflow.local_str()
        );
        return Err(failed("workflow", reason));
    };
    let resumed = state.task(task).ok().and_then(Task::once_only).map(|it| it.version);
    let version = resumed.or(*version).unwrap_or_else(|| found.latest().0);
    let Some(definition) = state.version_definition(workflow, version) else {
        let latest = found.latest().0;
        let reason =
            format!("workflow {workflow} has no version {version}; the latest is {latest}");
        return Err(failed("workflow", reason));
    };
    // A caller from another namespace cannot set the environment, and so gains no secret.
    if let Some(run) =
        state.runs().get(&task.run).filter(|it| it.workflow.is_in(&definition.namespace))
    {
        let checked = check_call(state, &run.workflow, workflow, &definition);
        checked.map_err(|reason| failed("workflow", reason))?;
    }
    let params = Json::new(&rendering.value(state, task, "workflow.params", params.value())?);
    let env = rendering.child_env(state, task)?;
    if !env.is_empty() {
        // A variable such as `BASH_ENV` would give the caller the token of the called task.
        let owner = state.task_project(task).ok().and_then(|it| state.runs().get(&it.owner.run));
        if definition.has_api_access()
            && !owner.is_some_and(|run| state.definition(run.definition).has_api_access())
        {
            let reason = format!(
                "workflow {workflow} has `api_access`, so only a workflow that has it too may set \
                 its environment; pass parameters instead"
            );
            return Err(failed("env", reason));
        }
        let called = definition.called_with(&BTreeMap::new(), &env);
        called.map_err(|error| failed("env", error.to_string()))?;
    }
    Ok(ChildWork::Workflow {
        version,
        params,
        concurrency_key: String::new(),
        env,
        head_start: ReusedTasks::default(),
    })
}

fn items(
    state: &State,
    rendering: &mut Rendering,
    task: TaskId,
    each: &ForEach,
) -> Result<Vec<Json>, TemplateError> {
    let place = "for_each.items";
    let value = rendering.value(state, task, place, each.items.value())?;
    // Outputs are strings, which may contain JSON.
    let read = value.as_str().and_then(|text| parse_json(text).ok());
    let list = read.unwrap_or(value);
    let Value::Array(items) = list else {
        let mut shown = list.to_string();
        if shown.len() > TEXT_SHOWN_MAX {
            shown.truncate(shown.floor_char_boundary(TEXT_SHOWN_MAX));
            shown.push('…');
        }
        let reason = format!("expected a list, got {shown}; write it as JSON: [\"a\", \"b\"]");
        return Err(failed(place, reason));
    };
    let items: Vec<Json> = items.iter().map(Json::new).collect();
    let bytes = items.iter().map(|item| item.as_str().len()).sum::<usize>();
    if items.len() > ITEMS_MAX {
        let reason =
            format!("too many items: {}, limit {ITEMS_MAX}; group them into batches", items.len());
        return Err(failed(place, reason));
    }
    if bytes > ITEMS_BYTES_MAX {
        let hint = "pass references to the data instead";
        let reason =
            format!("the list is too large: {bytes} bytes, limit {ITEMS_BYTES_MAX}; {hint}");
        return Err(failed(place, reason));
    }
    Ok(items)
}

/// The id of an attempt's child run. It is derived from the attempt and the time, without
/// randomness, and sorts by time.
fn run_id(task: TaskId, attempt: Attempt, now: UnixMs) -> RunId {
    let mut digest = Sha256::new();
    digest.update(task.run.0.as_bytes());
    digest.update(task.index.to_be_bytes());
    digest.update(attempt.0.to_be_bytes());
    let mut random = [0; 10];
    random.copy_from_slice(&digest.finalize()[..10]);
    RunId(Builder::from_unix_timestamp_millis(now.0, &random).into_uuid())
}
