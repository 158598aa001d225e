//! Plans the runs that are triggered when another run finishes.

use std::sync::Arc;

use quorate_expression::{Context, evaluate_condition, with_task_fuel};
use serde_json::{Value, json};

use super::expression::{TemplateError, render_outputs};
use super::render_pass::RenderPass;
use crate::state::State;
use crate::types::id::{Json, Name, RunId};
use crate::types::namespace::Namespace;
use crate::types::run::{ArchivedRun, Run};
use crate::types::workflow::{Definition, TriggerDefinition};

/// The most runs triggered per pass, so that they fit in one entry with their parameters.
const TRIGGERS_MAX: usize = 100;

/// A trigger, with the data needed to start its runs.
#[derive(Clone, Debug)]
pub struct ResolvedTrigger {
    /// The workflow that defines the trigger.
    pub workflow: Name,
    /// The workflow's latest version.
    pub version: u32,
    /// The definition of that version.
    pub definition: Arc<Definition>,
    /// The trigger's name.
    pub name: Name,
    /// See [`Workflow::first_name`](crate::workflow::Workflow::first_name).
    pub first_name: Option<Name>,
}

impl ResolvedTrigger {
    /// Looks up a trigger in the latest version of a workflow.
    #[must_use]
    pub fn find(state: &State, workflow: &Name, name: &Name) -> Option<Self> {
        let workflow = state.renames().current(workflow);
        let stored = state.workflows().get(workflow)?;
        let ((version, latest), first_name) = (stored.latest(), stored.first_name.0.clone());
        let definition = Arc::clone(state.definition(latest.definition));
        let found = Self {
            workflow: workflow.clone(),
            version,
            definition,
            name: name.clone(),
            first_name,
        };
        found.definition().is_some().then_some(found)
    }

    /// The trigger's definition.
    #[must_use]
    pub fn definition(&self) -> Option<&TriggerDefinition> {
        self.definition.triggers.iter().find(|trigger| trigger.name == self.name)
    }

    fn context(&self, event: &Value) -> Context {
        let mut context = Context::default().in_zone(self.definition.timezone.as_deref());
        context.set("event", event);
        super::with_start_types_of(context, &self.definition)
    }

    /// Whether `event` meets the trigger's `when` condition. Without a condition, every event does.
    ///
    /// # Errors
    ///
    /// If the condition fails to evaluate.
    pub fn accepts(&self, event: &Value) -> Result<bool, TemplateError> {
        let Some(when) = self.definition().and_then(|trigger| trigger.when.as_deref()) else {
            return Ok(true);
        };
        let context = self.context(event);
        evaluate_condition(when, &context)
            .map_err(|reason| TemplateError { place: "when".to_owned(), reason })
    }

    /// Evaluates the parameters for a run triggered by `event`, as a JSON object.
    ///
    /// # Errors
    ///
    /// If a template fails to evaluate.
    pub fn params(&self, event: &Value) -> Result<Value, TemplateError> {
        let mut params =
            self.definition().map_or_else(|| json!({}), |trigger| trigger.params.value());
        let context = self.context(event);
        with_task_fuel(|| RenderPass::new(context).value("params", &mut params))?;
        Ok(params)
    }
}

/// The pending triggers, each with the finished run that fired it. The trigger is `None` if it has
/// since been removed.
#[must_use]
pub fn due_triggers(state: &State) -> Vec<(RunId, (Name, Name), Option<ResolvedTrigger>)> {
    let due = state.due_triggers.iter().take(TRIGGERS_MAX);
    due.map(|(run, id)| (*run, id.clone(), ResolvedTrigger::find(state, &id.0, &id.1))).collect()
}

/// Like [`event_of_run`], with the workflow named as a file in `namespace` names it. Returns that
/// name too, which is the run's key in `event.runs`.
#[must_use]
pub fn event_seen_from(namespace: &Namespace, ended: &ArchivedRun) -> (String, Value) {
    let (name, mut event) = (namespace.relative(&ended.run.workflow), event_of_run(ended));
    event["workflow"] = name.as_str().into();
    (name.into(), event)
}

/// Like [`event_seen_from`], for one trigger. A trigger on a task gets that task's outputs, because
/// those of the run depend on tasks that may not have ended. Another namespace gets none.
#[must_use]
pub fn event_for(
    (namespace, spec): (&Namespace, &TriggerDefinition),
    ended: &ArchivedRun,
) -> (String, Value) {
    let (name, mut event) = event_seen_from(namespace, ended);
    if let Some(id) = &*spec.task {
        let position = ended.definition.position(id.as_str());
        let task = position.filter(|_| ended.run.workflow.is_in(namespace));
        let outputs = task.and_then(|at| ended.run.tasks.get(at)?.outputs.as_ref());
        event["outputs"] = outputs.map_or_else(|| json!({}), Json::value);
        event["state"] = "succeeded".into();
    }
    (name, event)
}

/// The `event` value that describes a finished run to the triggers it fires.
#[must_use]
pub fn event_of_run(ArchivedRun { id, run, definition }: &ArchivedRun) -> Value {
    let Run { workflow, version, params, logical_time, .. } = &**run;
    json!({
        "run": id.to_string(),
        "workflow": workflow,
        "version": version,
        "state": run.end().map(|end| end.to_string()),
        "logical_time": logical_time.0,
        "params": params.value(),
        "outputs": Json::value(&render_outputs(definition, *id, run)),
    })
}
