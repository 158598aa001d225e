//! Queries about cursors and changed rows.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Map, Value};

use super::State;
use crate::types::id::{Json, Name, UnixMs};
use crate::types::progress::{CursorSpec, Progress, Restart};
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

    /// Finds a task that a `new` version would silently make start at another position. A copy reads
    /// its rows again without harm, so it does not count.
    #[must_use]
    pub fn restarted_cursor(&self, workflow: &Name, new: &Definition) -> Option<Restart> {
        let (old, all) = (self.latest_definition(workflow)?, self.progress.get(workflow)?);
        let with_cursors = |definition: &Definition| {
            let tasks = definition.tasks.iter().filter_map(|it| Some((it, it.cursor.as_deref()?)));
            let tasks = tasks.filter(|(_, cursor)| !cursor.is_in_target);
            BTreeMap::from_iter(tasks.map(|(it, cursor)| (it.id.clone(), cursor.clone())))
        };
        let (before, after) = (with_cursors(old), with_cursors(new));
        let is_new = |id: &&Name| old.tasks.iter().all(|it| new.own_id(&it.id) != *id);
        before.iter().find_map(|(id, cursor)| {
            let progress = all.get(id).filter(|it| !it.marks.is_empty())?;
            let Some((task, next)) = after.get_key_value(new.own_id(id)) else {
                let task = after.keys().find(is_new)?.clone();
                return Some(Restart::Replaced { task, old: id.clone() });
            };
            [true, false].into_iter().find_map(|is_scheduled| {
                let was = cursor.usual(old, progress, is_scheduled);
                let is = next.usual(new, progress, is_scheduled);
                let mut left = was.iter().filter(|it| !is.contains(it));
                let mark = left.find_map(|params| progress.marks_of(params).pop())?;
                let is_only = progress.cursors().len() == 1;
                is.iter().any(|it| !was.contains(it)).then(|| Restart::OtherParams {
                    task: task.clone(),
                    position: is_only.then(|| mark.value.clone()),
                })
            })
        })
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
    /// Returns the parameters that select the cursors of each schedule, or else that of the defaults.
    fn usual(&self, definition: &Definition, progress: &Progress, is_scheduled: bool) -> Vec<Json> {
        let mut given = Vec::from_iter(definition.schedules.iter().map(|it| it.params.value()));
        if !is_scheduled || given.is_empty() {
            given = vec![Value::Null];
        }
        let each = given.into_iter().map(|given| {
            let values = self.params.iter().filter_map(|name| {
                let default = || Some(definition.params.get(name)?.default.as_ref()?.value());
                Some((name.to_string(), given.get(name.as_str()).cloned().or_else(default)?))
            });
            self.params_of(&Value::from_iter(values), definition, Some(progress))
        });
        each.collect()
    }

    /// Returns those among the parameters of a run that select its cursor.
    pub(crate) fn params_of(
        &self,
        values: &Value,
        definition: &Definition,
        progress: Option<&Progress>,
    ) -> Json {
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
