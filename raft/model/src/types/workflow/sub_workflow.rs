//! Passes a task's worker labels and environment down to the sub-workflow that it calls.

use std::collections::BTreeMap;

use super::validate::DefinitionError;
use super::{Action, Definition, TaskDefinition};
use crate::types::id::Name;

impl Definition {
    /// Returns the definition to run when `task` calls this workflow with the rendered `env`, or
    /// `None` if the task passes nothing down and the definition is unchanged.
    ///
    /// # Errors
    ///
    /// Same as [`Self::called_with`].
    pub(crate) fn called_by(
        &self,
        (caller, task): (&Self, &TaskDefinition),
        env: &BTreeMap<String, String>,
    ) -> Result<Option<Self>, DefinitionError> {
        let labels = &task.demand.labels;
        let passes_values = !labels.is_empty() || !env.is_empty();
        let called = passes_values.then(|| self.called_with(labels, env)).transpose()?;
        Ok(called.as_ref().unwrap_or(self).started_by(caller).or(called))
    }

    /// Returns a copy whose tasks inherit `labels` and `env`. Values set by a task or its workflow
    /// take precedence. Tasks that call further sub-workflows pass the values on.
    ///
    /// # Errors
    ///
    /// Fails if the result is invalid, for example because an environment is too large.
    pub(crate) fn called_with(
        &self,
        labels: &BTreeMap<Name, String>,
        env: &BTreeMap<String, String>,
    ) -> Result<Self, DefinitionError> {
        let mut called = self.clone();
        for task in &mut called.tasks {
            add(&mut task.demand.labels, labels);
            if matches!(&task.action, Action::Workflow(call) if call.workflow.is_in(&self.namespace))
            {
                add(&mut task.env, env);
            }
        }
        add(&mut called.env, env);
        called.validate()?;
        Ok(called)
    }
}

/// Adds the entries of `given` that `own` lacks.
fn add<K: Clone + Ord>(own: &mut BTreeMap<K, String>, given: &BTreeMap<K, String>) {
    for (name, value) in given {
        own.entry(name.clone()).or_insert_with(|| value.clone());
    }
}
