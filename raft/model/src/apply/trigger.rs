//! Event triggers: runs that start because something happened.
//!
//! The node that observes an external event proposes the run under an idempotency key for that
//! event. A rejection is not cached, so the event can still start its run later, exactly once.
//!
//! The end of a run is an internal event. The entry that ends the run records the pending triggers,
//! and the leader evaluates their parameters and fires them. A leader change therefore neither
//! loses nor repeats a trigger.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::state::State;
use crate::workflow::{EventSource, TriggerDefinition};
use crate::{DurationMs, Mark, Name, RunEnd, RunId, UnixMs};

/// Maximum length of a chain of runs that trigger each other. A longer chain is probably a loop.
pub const CHAIN_MAX: u32 = 100;

/// How long a repeated refusal with the same reason is not reported again.
const SAID_FOR: DurationMs = DurationMs(3_600_000);

/// The number of events remembered per trigger, regardless of age. This prevents the replay of a
/// captured request whose timestamp is not signed.
const EVENTS_KNOWN_MAX: usize = 1_000;

/// Identifies a trigger by its workflow and name.
pub type TriggerName = (Name, Name);

/// The state of a trigger in the latest version of a workflow.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TriggerState {
    /// When the trigger was created. Earlier events start nothing.
    pub since: Mark,
    /// The most recent failure to start a run.
    pub refusal: Option<Refusal>,
    /// Hashes of the ids of the last 1,000 events that started a run, oldest first.
    pub begun: VecDeque<u64>,
}

/// The record of an event that failed to start a run.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Refusal {
    /// A human-readable reason.
    pub reason: String,
    /// When the refusal was recorded.
    pub mark: Mark,
}

impl TriggerState {
    /// Whether a refusal with this reason was recorded recently.
    pub(crate) fn says(&self, reason: &str, now: UnixMs) -> bool {
        let refusal = self.refusal.as_ref().filter(|said| said.reason == reason);
        refusal.is_some_and(|said| now.since(said.mark.at) < SAID_FOR)
    }

    /// Whether the event is known to have started a run.
    #[must_use]
    pub fn has_begun(&self, event: &str) -> bool {
        self.begun.contains(&xxh3_64(event.as_bytes()))
    }

    /// Whether older events may have been dropped from the record.
    #[must_use]
    pub fn has_forgotten(&self) -> bool {
        self.begun.len() >= EVENTS_KNOWN_MAX
    }

    /// Records an event that started a run.
    pub(crate) fn note(&mut self, event: &str) {
        if self.has_forgotten() {
            self.begun.pop_front();
        }
        self.begun.push_back(xxh3_64(event.as_bytes()));
    }
}

impl State {
    /// Returns a trigger of the workflow's latest version.
    pub(crate) fn trigger(&mut self, workflow: &Name, name: &Name) -> Option<&mut TriggerState> {
        self.workflows.get_mut(workflow)?.triggers.get_mut(name)
    }

    /// Whether the trigger recently recorded a refusal with this reason.
    #[must_use]
    pub fn says_refusal(&self, workflow: &Name, trigger: &Name, reason: &str) -> bool {
        let found = self.workflows.get(workflow).and_then(|found| found.triggers.get(trigger));
        found.is_some_and(|found| found.says(reason, self.now()))
    }

    /// Returns the triggers of the workflow's latest version.
    fn triggers(&self, workflow: &Name) -> Vec<TriggerDefinition> {
        let latest = self.workflows.get(workflow).map(|found| found.latest().1.definition);
        latest.map(|id| self.definition(id).triggers.clone()).unwrap_or_default()
    }

    /// Returns the triggers of the previous version.
    fn triggers_before(&self, workflow: &Name) -> Vec<TriggerDefinition> {
        let found = self.workflows.get(workflow);
        let before = found.and_then(|found| {
            let (latest, _) = found.latest();
            found.versions.range(..latest).next_back().map(|(_, version)| version.definition)
        });
        before.map(|id| self.definition(id).triggers.clone()).unwrap_or_default()
    }

    /// Unregisters the triggers of the workflow's latest version.
    pub(crate) fn drop_triggers(&mut self, workflow: &Name) {
        for TriggerDefinition { name, source, .. } in self.triggers(workflow) {
            let id = (workflow.clone(), name);
            match source {
                EventSource::Webhook { .. } => {}
                EventSource::File { .. } => drop(self.watched.remove(&id)),
                EventSource::Runs { workflow: of, .. } => {
                    let Some(others) = self.listeners.get_mut(&of) else { continue };
                    others.remove(&id);
                    if others.is_empty() {
                        self.listeners.remove(&of);
                    }
                }
            }
        }
    }

    /// Registers the triggers of the workflow's latest version.
    pub(crate) fn follow_triggers(&mut self, workflow: &Name) {
        let said = self.triggers(workflow);
        let since = self.mark();
        let mut states = BTreeMap::new();
        let before =
            self.workflows.get_mut(workflow).map(|found| std::mem::take(&mut found.triggers));
        let mut before = before.unwrap_or_default();
        let earlier = self.triggers_before(workflow);
        let is_as_before = |name: &Name, source: &EventSource| {
            earlier.iter().any(|one| one.name == *name && one.source.is_like(source))
        };
        for TriggerDefinition { name, source, .. } in said {
            let id = (workflow.clone(), name.clone());
            let is_as_before = is_as_before(&name, &source);
            match source {
                EventSource::Webhook { .. } => {}
                EventSource::File { .. } => drop(self.watched.insert(id)),
                EventSource::Runs { workflow: of, .. } => {
                    self.listeners.entry(of).or_default().insert(id);
                }
            }
            let state = match before.remove(&name) {
                Some(state) if is_as_before => state,
                // The source changed, so ignore events from before this version.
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
    pub(crate) fn note_outcome(&mut self, run: RunId, end: RunEnd) {
        let Some(found) = self.runs.get(&run).filter(|found| found.items().is_none()) else {
            return;
        };
        let Some(listeners) = self.listeners.get(&found.workflow) else { return };
        let is_meant = |(workflow, name): &&TriggerName| {
            self.triggers(workflow).iter().any(|said| match &said.source {
                EventSource::Runs { wanted, .. } => {
                    said.name == *name && wanted.is_met(end == RunEnd::Succeeded)
                }
                EventSource::Webhook { .. } | EventSource::File { .. } => false,
            })
        };
        let due: Vec<_> = listeners.iter().filter(is_meant).map(|id| (run, id.clone())).collect();
        self.due_triggers.extend(due);
    }

    /// Returns the file triggers.
    pub fn watched(&self) -> impl Iterator<Item = &TriggerName> {
        self.watched.iter()
    }

    /// Checks that the trigger indexes match the latest workflow versions.
    pub(crate) fn check_triggers(&self) -> Result<(), String> {
        let mut expected = Self::default();
        for (name, workflow) in &self.workflows {
            let said = self.triggers(name);
            let names: Vec<&Name> = workflow.triggers.keys().collect();
            if said.len() != names.len() || !said.iter().all(|one| names.contains(&&one.name)) {
                return Err(format!("workflow {name} has triggers {names:?}, expected {said:?}"));
            }
            for TriggerDefinition { name: trigger, source, .. } in said {
                let id = (name.clone(), trigger);
                match source {
                    EventSource::Webhook { .. } => {}
                    EventSource::File { .. } => drop(expected.watched.insert(id)),
                    EventSource::Runs { workflow: of, .. } => {
                        expected.listeners.entry(of).or_default().insert(id);
                    }
                }
            }
        }
        if expected.watched == self.watched && expected.listeners == self.listeners {
            return Ok(());
        }
        Err(format!("wrong trigger indexes: files {:?}, runs {:?}", self.watched, self.listeners))
    }
}
