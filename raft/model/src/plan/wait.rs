//! Plans wait tasks: resolves their conditions and selects the sensors that a worker must poll.

use quorate_expression::ExpressionError;
use serde_json::{Value, json};

use super::dates::window_ranges;
use super::expression::{RESPONSE, Rendering, TaskScope, TemplateError};
use crate::apply::command::{BeginWait, Command};
use crate::state::State;
use crate::state::wait::ConditionState;
use crate::types::id::{TaskId, UnixMs};
use crate::types::wait::{DependencyWindow, Progress};
use crate::types::workflow::{Dependency, Term, Wait};

/// The command that starts a wait. The caller must still look up matching runs in the history.
pub(super) fn begin(
    state: &State,
    rendering: &mut Rendering,
    task: TaskId,
    wait: &Wait,
) -> Result<Command, TemplateError> {
    let terms = wait.terms().map(|term| progress(state, rendering, task, term));
    let terms = terms.collect::<Result<_, _>>()?;
    Ok(Command::BeginWait(BeginWait { task, as_of: state.applied(), terms }))
}

fn progress(
    state: &State,
    rendering: &mut Rendering,
    task: TaskId,
    term: &Term,
) -> Result<Progress, TemplateError> {
    let failed = |reason| {
        let reason = ExpressionError::Failed { reason };
        TemplateError { place: "wait".to_owned(), reason }
    };
    let now = state.now();
    let Some(scope) = TaskScope::of(state, task) else { return Ok(Progress::Time(now)) };
    let (zone, logical_time) = (scope.zone(), scope.logical_time());
    match term {
        Term::For(span) => {
            let since = state.task(task).ok().and_then(|found| found.ready);
            Ok(Progress::Time(since.map_or(now, |ready| ready.at).after(*span)))
        }
        Term::Until(text) => {
            let text = rendering.text(state, task, "wait.until", text)?;
            let at = zone.time_of_day(&text, logical_time.0).or_else(|| zone.unix_ms(&text));
            let at = at.ok_or_else(|| {
                failed(format!("invalid time {text:?}; use 06:00 or 2026-11-20T09:30"))
            })?;
            Ok(Progress::Time(UnixMs(at)))
        }
        Term::Runs(Dependency { workflow, window, .. }) => {
            state.check_task_grants(task).map_err(|error| failed(error.to_string()))?;
            if !state.workflows().contains_key(workflow) {
                return Err(failed(format!(
                    "workflow {workflow} not found; create it first: quorate apply -f \
                     {}.quorate.yaml",
                    workflow.local_str()
                )));
            }
            let (since, timezone) = (scope.run.data_since(), scope.definition.timezone.as_deref());
            let found = window_ranges(window, logical_time, since, timezone);
            if found.is_empty() {
                return Err(failed(format!(
                    "{window:?} matches no time range near {logical_time}"
                )));
            }
            Ok(Progress::Runs(found.into_iter().map(DependencyWindow::new).collect()))
        }
        Term::Look { .. } => Ok(Progress::Look),
    }
}

/// The parameters for a worker that polls the task's sensors. The condition is reduced to the
/// sensors that can decide it now. Returns `None` if there are none.
pub(super) fn sensor_params(state: &State, task: TaskId, wait: &Wait) -> Option<Value> {
    let awaited = state.task(task).ok()?.awaited.as_deref()?;
    let parts = wait.terms().zip(&awaited.terms).map(|(term, progress)| match term {
        Term::Look { kind, params } => json!({"kind": kind, "params": params.value()}),
        Term::For(_) | Term::Until(_) | Term::Runs(_) => {
            json!(state.evaluate_term(wait, term, progress) == ConditionState::Holds)
        }
    });
    let join = |needs_all: bool, mut parts: Vec<Value>| {
        // One true part decides `any`, and one false part decides `all`.
        if parts.contains(&json!(!needs_all)) {
            return json!(!needs_all);
        }
        parts.retain(|part| !part.is_boolean());
        let key = if needs_all { "all" } else { "any" };
        if parts.is_empty() { json!(needs_all) } else { json!({key: parts}) }
    };
    let mut condition = wait.fold_shallow(parts, join).filter(|whole| !whole.is_boolean())?;
    let (mut sensors, mut responses) = (Vec::new(), Vec::new());
    extract_sensors(&mut condition, &mut sensors);
    for sensor in &mut sensors {
        let response = sensor["params"].as_object_mut().and_then(|params| params.remove(RESPONSE));
        responses.push(response.unwrap_or_default());
    }
    Some(json!({"looks": sensors, "condition": condition, RESPONSE: responses}))
}

/// Moves the sensors out of a condition, replacing each with its index in `sensors`.
fn extract_sensors(part: &mut Value, sensors: &mut Vec<Value>) {
    match part.as_object_mut().and_then(|part| part.values_mut().find_map(Value::as_array_mut)) {
        Some(parts) => parts.iter_mut().for_each(|part| extract_sensors(part, sensors)),
        None => {
            let position = json!(sensors.len());
            sensors.push(std::mem::replace(part, position));
        }
    }
}
