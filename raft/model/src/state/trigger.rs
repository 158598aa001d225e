//! Queries about event triggers, and the check of their indexes.

use crate::state::State;
use crate::types::id::Name;
use crate::types::intervention::Pause;
use crate::types::trigger::TriggerName;
use crate::types::workflow::{EventSource, TriggerDefinition};

impl State {
    /// Whether the trigger recently recorded a refusal with this reason.
    #[must_use]
    pub fn has_recent_refusal(&self, workflow: &Name, trigger: &Name, reason: &str) -> bool {
        let found = self.workflows.get(workflow).and_then(|found| found.triggers.get(trigger));
        found.is_some_and(|found| found.has_recent_refusal(reason, self.now()))
    }

    /// Returns the triggers of the workflow's latest version.
    pub(crate) fn triggers(&self, workflow: &Name) -> Vec<TriggerDefinition> {
        let latest = self.workflows.get(workflow).map(|found| found.latest().1.definition);
        latest.map(|id| self.definition(id).triggers.clone()).unwrap_or_default()
    }

    /// Returns the pause of a workflow's namespace, if its schedules are off.
    pub(crate) fn schedules_off(&self, workflow: &Name) -> Option<&Pause> {
        self.namespaces.get(workflow.namespace_str())?.schedules_off.as_ref()
    }

    /// Returns the file triggers, except in namespaces whose schedules are off.
    pub fn file_triggers(&self) -> impl Iterator<Item = &TriggerName> {
        self.file_triggers.iter().filter(|(workflow, _)| self.schedules_off(workflow).is_none())
    }

    /// Checks that the trigger indexes match the latest workflow versions.
    pub(crate) fn check_triggers(&self) -> Result<(), String> {
        let mut expected = Self::default();
        for (name, workflow) in &self.workflows {
            let definitions = self.triggers(name);
            let names: Vec<&Name> = workflow.triggers.keys().collect();
            if definitions.len() != names.len()
                || !definitions.iter().all(|one| names.contains(&&one.name))
            {
                return Err(format!(
                    "workflow {name} has triggers {names:?}, expected {definitions:?}"
                ));
            }
            for TriggerDefinition { name: trigger, source, .. } in definitions {
                let id = (name.clone(), trigger);
                for of in source.upstreams() {
                    expected.run_triggers.entry(of.clone()).or_default().insert(id.clone());
                }
                if matches!(source, EventSource::File { .. }) {
                    expected.file_triggers.insert(id);
                }
            }
        }
        if expected.file_triggers == self.file_triggers
            && expected.run_triggers == self.run_triggers
        {
            return Ok(());
        }
        Err(format!(
            "wrong trigger indexes: files {:?}, runs {:?}",
            self.file_triggers, self.run_triggers
        ))
    }
}
