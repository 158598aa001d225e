//! Wire types for event triggers.

use quorate_model::workflow::{Definition, EventSource, TriggerDefinition, Workflow};
use quorate_model::{Name, Refusal, Trigger};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::reason::{ReasonView, text_and_code};
use crate::time::{Span, Time};

/// An event trigger of a workflow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TriggerView {
    /// Trigger name, unique within the workflow.
    pub name: Name,
    /// Human-readable description of the event, with the trigger's condition if it has one.
    pub when: String,
    /// Parameters for the runs. Strings may be templates that refer to `event`.
    #[serde(default)]
    pub params: Value,
    /// When the trigger was created. Earlier events start no runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Time>,
    /// The most recent reason why an event could not start a run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal: Option<String>,
    /// Code and arguments of `refusal`, unless it is free text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal_code: Option<ReasonView>,
    /// When that event was rejected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refused_at: Option<Time>,
}

impl TriggerView {
    /// Combines a trigger's definition with its status in the latest version.
    pub(super) fn of(spec: &TriggerDefinition, workflow: &Workflow) -> Self {
        let TriggerDefinition { name, source, params, when: condition, .. } = spec;
        let condition = condition.as_deref().map(|text| format!(", when {}", text.trim()));
        let state = workflow.triggers.get(name);
        let refusal = state.and_then(|state| state.refusal.as_ref());
        let (text, refusal_code) = text_and_code(refusal.map(Refusal::reason));
        Self {
            name: name.clone(),
            when: match (&*spec.task, source.upstreams()) {
                (Some(task), [upstream]) => format!("the success of task {task} of {upstream}"),
                _ => when(source),
            } + &condition.unwrap_or_default(),
            params: params.value(),
            since: state.map(|state| Time(state.since.at)),
            refusal: text,
            refusal_code,
            refused_at: refusal.map(|refusal| Time(refusal.mark.at)),
        }
    }
}

fn when(source: &EventSource) -> String {
    match source {
        EventSource::Webhook { secret } => format!("a webhook signed with {secret}"),
        EventSource::Runs { workflow, wanted } => {
            format!("a run of {workflow} (expected to {})", wanted.verb())
        }
        EventSource::AllRuns { workflows, window } => {
            let names: Vec<&str> = workflows.iter().map(Name::as_str).collect();
            format!("the success of all of {} (logical_time: {window})", names.join(", "))
        }
        EventSource::File { path, unchanged_for, every } => {
            let left = match unchanged_for.0 {
                0 => String::new(),
                _ => format!(" unchanged for {}", Span(*unchanged_for)),
            };
            format!("a file {path}{left}, polled every {}", Span(*every))
        }
    }
}

/// A valid webhook request that starts no run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct IgnoredEvent {
    /// Why no run started: the request is a ping, or the trigger's `when` condition is false.
    pub ignored: String,
}

/// The event that started a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct EventView {
    /// Name of the trigger.
    pub trigger: Name,
    /// ID of the event. It identifies a run, a file or a webhook request.
    pub id: String,
    /// The upstream workflow, if the event is the end of a run. `id` is then the ID of that run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workflow: Option<Name>,
}

impl EventView {
    pub(super) fn of(trigger: &Trigger, definition: &Definition) -> Option<Self> {
        match trigger {
            Trigger::Event { trigger, event, .. } => {
                let spec = definition.triggers.iter().find(|spec| spec.name == *trigger);
                let workflow = spec.and_then(|spec| match &spec.source {
                    EventSource::Runs { workflow, .. } => Some(workflow.clone()),
                    EventSource::Webhook { .. }
                    | EventSource::AllRuns { .. }
                    | EventSource::File { .. } => None,
                });
                Some(Self { trigger: trigger.clone(), id: event.clone(), workflow })
            }
            Trigger::Manual
            | Trigger::ManualAt { .. }
            | Trigger::Import { .. }
            | Trigger::Retry { .. }
            | Trigger::Schedule { .. }
            | Trigger::Backfill { .. }
            | Trigger::Task { .. } => None,
        }
    }
}
