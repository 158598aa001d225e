//! Event triggers: runs that start because something happened.
//!
//! The node that observes an external event proposes the run under an idempotency key for that
//! event. A rejection is not cached, so the event can still start its run later, exactly once.
//!
//! The end of a run is an internal event. The entry that ends the run records the pending triggers,
//! and the leader evaluates their parameters and fires them. A leader change therefore neither
//! loses nor repeats a trigger.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::state::State;
use crate::types::id::{Name, RunId, TaskId};
use crate::types::run::RunEnd;
use crate::types::trigger::TriggerState;
use crate::types::workflow::{Definition, EventSource, TriggerDefinition};

impl State {
    /// Returns a trigger of the workflow's latest version.
    pub(crate) fn trigger(&mut self, workflow: &Name, name: &Name) -> Option<&mut TriggerState> {
        self.workflows.get_mut(workflow)?.triggers.get_mut(name)
    }

    /// Returns the triggers of the previous version.
    fn previous_triggers(&self, workflow: &Name) -> Vec<TriggerDefinition> {
        let triggers = self.version_outlines(workflow).nth(1).map(|it| it.triggers.to_vec());
        let mut previous =
            Definition { triggers: triggers.unwrap_or_default(), ..Definition::default() };
        previous.visit_workflows(|name| self.renames.update(name));
        previous.triggers
    }

    /// Unregisters the triggers of the workflow's latest version.
    pub(crate) fn unregister_triggers(&mut self, workflow: &Name) {
        for TriggerDefinition { name, source, .. } in self.triggers(workflow) {
            let id = (workflow.clone(), name);
            self.file_triggers.remove(&id);
            for of in source.upstreams() {
                let Some(others) = self.run_triggers.get_mut(of) else { continue };
                others.remove(&id);
                if others.is_empty() {
                    self.run_triggers.remove(of);
                }
            }
        }
    }

    /// Registers the triggers of the workflow's latest version.
    pub(crate) fn register_triggers(&mut self, workflow: &Name) {
        let definitions = self.triggers(workflow);
        let since = self.stamp();
        let mut states = BTreeMap::new();
        let before =
            self.workflows.get_mut(workflow).map(|found| std::mem::take(&mut found.triggers));
        let mut before = before.unwrap_or_default();
        let earlier = self.previous_triggers(workflow);
        let is_unchanged = |new: &TriggerDefinition| {
            earlier.iter().any(|old| {
                old.name == new.name
                    && (&old.when, &old.task) == (&new.when, &new.task)
                    && old.source.watches_same_events(&new.source)
            })
        };
        for definition in definitions {
            let is_unchanged = is_unchanged(&definition);
            let TriggerDefinition { name, source, .. } = definition;
            let id = (workflow.clone(), name.clone());
            for of in source.upstreams() {
                self.run_triggers.entry(of.clone()).or_default().insert(id.clone());
            }
            if matches!(source, EventSource::File { .. }) {
                self.file_triggers.insert(id);
            }
            let state = match before.remove(&name) {
                Some(state) if is_unchanged => state,
                // The source or the condition changed, so ignore events from before this version.
                other => TriggerState {
                    since,
                    refusal: None,
                    begun: other.map(|state| state.begun).unwrap_or_default(),
                },
            };
            states.insert(name, state);
        }
        if let Some(found) = self.workflows.get_mut(workflow) {
            found.triggers = states;
        }
    }

    /// Marks the triggers that a finished run fires as pending.
    pub(crate) fn queue_run_triggers(&mut self, run: RunId, end: RunEnd) {
        self.queue_triggers(run, |spec| match &spec.source {
            EventSource::Runs { wanted, .. } => {
                spec.task.is_none() && wanted.is_met(end == RunEnd::Succeeded)
            }
            // Even a cancelled rerun can leave its date complete.
            EventSource::AllRuns { .. } => true,
            EventSource::Webhook { .. } | EventSource::File { .. } => false,
        });
    }

    /// Marks the triggers that name a task as pending, when that task has succeeded.
    pub(crate) fn queue_task_triggers(&mut self, task: TaskId) {
        if self.run_triggers.is_empty() {
            return;
        }
        let Some(run) = self.runs.get(&task.run) else { return };
        let definition = Arc::clone(self.definition(run.definition));
        let is_meant = |id: &Name| definition.position(id.as_str()) == Some(task.position());
        self.queue_triggers(task.run, |spec| spec.task.as_ref().is_some_and(is_meant));
    }

    fn queue_triggers(&mut self, run: RunId, fires: impl Fn(&TriggerDefinition) -> bool) {
        let Some(found) = self.runs.get(&run) else { return };
        let standing = self.standing(found);
        let sees = |spec: &TriggerDefinition| {
            standing.counts() || standing.is_seen() && !*spec.ignores_overrides
        };
        let fired = self.triggers_on(&found.workflow).filter(|(_, spec)| sees(spec) && fires(spec));
        let due: Vec<_> = fired.map(|(of, spec)| (run, (of.clone(), spec.name.clone()))).collect();
        self.due_triggers.extend(due);
    }
}
