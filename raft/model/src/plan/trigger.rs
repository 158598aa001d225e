//! What begins because a run has ended.

use std::sync::Arc;

use quorate_expression::{Context, with_task_fuel};
use serde_json::{Value, json};

use super::expression::{Pass, TemplateError, render_outputs};
use crate::workflow::{Definition, TriggerDefinition};
use crate::{Json, Name, Retired, Run, RunId, State};

/// Runs begun at once: what fits into one entry with its parameters.
const TRIGGERS_MAX: usize = 100;

/// A trigger, with all that its runs take.
#[derive(Clone, Debug)]
pub struct FoundTrigger {
    /// Whose it is.
    pub workflow: Name,
    /// The newest version of that.
    pub version: u32,
    /// What that says.
    pub definition: Arc<Definition>,
    /// Which of its triggers.
    pub name: Name,
}

impl FoundTrigger {
    /// A trigger of the newest version of a workflow.
    #[must_use]
    pub fn find(state: &State, workflow: &Name, name: &Name) -> Option<Self> {
        let (version, latest) = state.workflows().get(workflow)?.latest();
        let definition = Arc::clone(state.definition(latest.definition));
        let found = Self { workflow: workflow.clone(), version, definition, name: name.clone() };
        found.said().is_some().then_some(found)
    }

    /// What the file says of it.
    #[must_use]
    pub fn said(&self) -> Option<&TriggerDefinition> {
        self.definition.triggers.iter().find(|said| said.name == self.name)
    }

    /// What its runs are given for an event: a JSON object.
    ///
    /// # Errors
    ///
    /// If a template does not evaluate.
    pub fn params(&self, event: &Value) -> Result<Value, TemplateError> {
        let mut params = self.said().map_or_else(|| json!({}), |said| said.params.value());
        let mut context = Context::default();
        context.set("event", event);
        with_task_fuel(|| Pass::new(context).value("params", &mut params))?;
        Ok(params)
    }
}

/// What is to begin, and with the end of which run; `None` for a trigger that is gone since.
#[must_use]
pub fn due_triggers(state: &State) -> Vec<(RunId, (Name, Name), Option<FoundTrigger>)> {
    let due = state.due_triggers.iter().take(TRIGGERS_MAX);
    due.map(|(run, id)| (*run, id.clone(), FoundTrigger::find(state, &id.0, &id.1))).collect()
}

/// What there is to say of a run that has ended, to whoever begins with that.
#[must_use]
pub fn event_of_run(Retired { id, run, definition }: &Retired) -> Value {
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
