//! Resolves `vars.NAME` in templates.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use quorate_expression::Lookup;
use serde_json::Value;

use crate::state::State;
use crate::types::id::{Json, Name};
use crate::types::namespace::Namespace;
use crate::types::received::Received;
use crate::types::run::Run;
use crate::types::setting::{Setting, SettingKind, SettingValue, Settings};
use crate::types::workflow::Definition;

/// The variables visible to a run. Run variables override workflow variables, which override
/// the variables of the namespace.
#[derive(Clone, Debug)]
pub struct Variables {
    own: BTreeMap<Name, Json>,
    of_all: Settings,
    namespace: Namespace,
    log: Option<SettingsLog>,
}

/// Collects the stored settings that templates read.
#[derive(Clone, Debug, Default)]
pub(super) struct SettingsLog(Arc<Mutex<Received>>);

impl SettingsLog {
    pub(super) fn note(&self, kind: SettingKind, name: &str, setting: Option<&Setting>) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).note(kind, name, setting);
    }

    pub(super) fn take(&self) -> Received {
        std::mem::take(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Variables {
    /// Combines the stored variables `of_all`, the workflow's, and those `given` to the run.
    #[must_use]
    pub fn new(of_all: Settings, definition: &Definition, given: &BTreeMap<Name, Json>) -> Self {
        let mut own = definition.vars.clone();
        own.extend(given.clone());
        Self { own, of_all, namespace: definition.namespace.0.clone(), log: None }
    }

    pub(super) fn with_log(self, log: &SettingsLog) -> Self {
        Self { log: Some(log.clone()), ..self }
    }
}

/// The variables given to a run, including those inherited from a parent run that waits for it.
#[must_use]
pub fn run_overrides(state: &State, run: &Run) -> BTreeMap<Name, Json> {
    let parent = run.owning_parent();
    let parent_run = parent.and_then(|parent| state.runs().get(&parent.task.run));
    let mut given =
        parent_run.map(|parent_run| run_overrides(state, parent_run)).unwrap_or_default();
    given.extend(run.vars.clone());
    given
}

impl Lookup for Variables {
    fn get(&self, name: &str) -> Option<Value> {
        if let Some(value) = self.own.get(name) {
            return Some(value.value());
        }
        let setting = self.namespace.setting(&self.of_all, name).map(|(_, setting)| setting);
        if let Some(log) = &self.log {
            log.note(SettingKind::Variable, name, setting);
        }
        match &setting?.value {
            SettingValue::Variable(value) => Some(value.value()),
            SettingValue::Environment(_)
            | SettingValue::EnvironmentWithSetup { .. }
            | SettingValue::Secret(_)
            | SettingValue::Channel(_)
            | SettingValue::Calendar(_)
            | SettingValue::Connection(_) => None,
        }
    }
}
