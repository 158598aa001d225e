//! Queries about event triggers, and the check of their indexes.

use std::collections::BTreeSet;

use crate::state::State;
use crate::types::id::Name;
use crate::types::intervention::Pause;
use crate::types::trigger::TriggerName;
use crate::types::workflow::{Definition, EventSource, TriggerDefinition};

impl State {
    /// Whether the trigger recently recorded a refusal with this reason.
    #[must_use]
    pub fn has_recent_refusal(&self, workflow: &Name, trigger: &Name, reason: &str) -> bool {
        let found = self.workflows.get(workflow).and_then(|found| found.triggers.get(trigger));
        found.is_some_and(|found| found.has_recent_refusal(reason, self.now()))
    }

    /// Returns the zone of a workflow's dates: its own, or else that of the first workflow upstream
    /// of its triggers that has one. `None` means UTC.
    #[must_use]
    pub fn zone_of<'a>(&'a self, definition: &'a Definition) -> Option<&'a str> {
        let (mut open, mut seen) = (vec![definition], BTreeSet::new());
        while let Some(next) = open.pop() {
            if next.timezone.is_some() {
                return next.timezone.as_deref();
            }
            let triggers = next.triggers.iter().filter(|_| next.takes_zone());
            let names = triggers.flat_map(|spec| spec.source.upstreams()).rev();
            let new = names.filter(|&name| seen.insert(name));
            open.extend(new.filter_map(|name| self.latest_definition(name)).map(|it| &**it));
        }
        None
    }

    /// Returns the triggers that the runs of a workflow can fire, each with its own workflow.
    pub fn triggers_on<'a>(
        &'a self,
        upstream: &Name,
    ) -> impl Iterator<Item = (&'a Name, &'a TriggerDefinition)> + use<'a> {
        let listeners = self.run_triggers.get(upstream).into_iter().flatten();
        let namespace = upstream.namespace();
        let is_on = move |(workflow, _): &&TriggerName| {
            workflow.is_in(&namespace) || self.schedules_off(workflow).is_none()
        };
        listeners.filter(is_on).filter_map(|(workflow, name)| {
            let mut specs = self.latest_definition(workflow)?.triggers.iter();
            Some((workflow, specs.find(|spec| spec.name == *name)?))
        })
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
