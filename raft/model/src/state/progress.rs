//! Queries about cursors and changed rows.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Map, Value};

use super::State;
use crate::types::id::{Json, Name, UnixMs};
use crate::types::progress::{CursorSpec, Progress};
use crate::types::run::Run;
use crate::types::workflow::Definition;

/// The progress of a workflow's tasks, by their ids in its latest version.
pub(crate) type ByTask = BTreeMap<Name, Arc<Progress>>;

impl State {
    /// Returns the progress of a task, which may have another id in the latest version.
    #[must_use]
    pub fn progress(&self, workflow: &Name, task: &Name) -> Option<&Arc<Progress>> {
        self.progress.get(workflow)?.get(self.current_id(workflow, task))
    }

    pub(crate) fn current_id<'a>(&'a self, workflow: &Name, task: &'a Name) -> &'a Name {
        self.latest_definition(workflow).map_or(task, |it| it.own_id(task))
    }

    /// Returns the name under which the targets of a task know it.
    pub(crate) fn writer(&self, workflow: &Name, task: &Name) -> String {
        let known = self.progress(workflow, task).map(|it| it.writer.clone());
        known.unwrap_or_else(|| format!("{workflow}/{task}"))
    }
}

impl Run {
    /// Whether the run's tasks record their progress. Others may work on other data.
    pub(crate) fn records_progress(&self) -> bool {
        !self.is_unsaved() && self.vars_hash().is_none()
    }

    /// The date of its marks. A date in the future would keep all scheduled runs from moving a cursor.
    pub(crate) fn mark_date(&self) -> UnixMs {
        self.logical_time.min(self.created.at)
    }
}

impl CursorSpec {
    /// Returns the parameters of a run that select its cursor.
    pub(crate) fn params_of(
        &self,
        run: &Run,
        definition: &Definition,
        progress: Option<&Progress>,
    ) -> Json {
        let values = run.params.value();
        let differing = self.params.iter().filter_map(|name| {
            let first = progress.and_then(|it| it.defaults.get(name));
            let default = first.or_else(|| definition.params.get(name)?.default.as_ref());
            let default = default.map(Json::value);
            let value = values.get(name.as_str()).filter(|&it| Some(it) != default.as_ref())?;
            Some((name.to_string(), value.clone()))
        });
        Json::new(&Value::Object(Map::from_iter(differing)))
    }
}
