//! Decides whether a Python script prefers installed packages to the task's own modules.
//!
//! It does so only in a workflow that was stored in edition 1.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use quorate_api::spec::{is_plain_python, migrate};
use quorate_model::State;
use quorate_model::workflow::{Definition, DefinitionId};
use quorate_runtime::protocol::messages::StartTask;
use serde::Deserialize;

/// The most definitions that [`ImportOrders`] remembers.
const CACHED_MAX: usize = 4_096;

/// The definition that declares a Python script.
pub(super) struct ScriptOrigin {
    id: DefinitionId,
    definition: Arc<Definition>,
}

impl ScriptOrigin {
    /// Returns `None` if the task cannot be a Python script with modules of its own.
    pub(super) fn of(state: &State, task: &StartTask) -> Option<Self> {
        let has_modules = task.project.as_deref()?.may_have_modules();
        if !has_modules || !runs_python(task) {
            return None;
        }
        let owner = state.task_project(task.dispatch.task).ok()?.owner;
        let run = state.runs().get(&owner.run)?;
        Some(Self { id: run.definition, definition: Arc::clone(state.definition(run.definition)) })
    }
}

/// Whether the task is a script or a template whose `shell` is Python.
fn runs_python(task: &StartTask) -> bool {
    #[derive(Deserialize)]
    struct Script {
        shell: Shell,
    }
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Shell {
        Program(String),
        Command(Vec<String>),
    }
    serde_json::from_str(task.params.as_str()).is_ok_and(|Script { shell }| match shell {
        Shell::Program(program) => is_plain_python(&[program]),
        Shell::Command(command) => is_plain_python(&command),
    })
}

/// Caches the order of each definition, since finding it may parse the whole source.
#[derive(Debug, Default)]
pub(super) struct ImportOrders(Mutex<BTreeMap<DefinitionId, bool>>);

impl ImportOrders {
    pub(super) fn prefers_installed(&self, origin: &ScriptOrigin) -> bool {
        let mut cache = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if cache.len() >= CACHED_MAX {
            cache.clear();
        }
        let read = || migrate::older_edition(&origin.definition) == Some(1);
        *cache.entry(origin.id).or_insert_with(read)
    }
}
