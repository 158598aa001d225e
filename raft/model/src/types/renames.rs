//! The former names of workflows and tasks.
//!
//! Stored runs and old versions keep the names that they had. Readers pass them through [`Renames`],
//! so that all other code sees only the current name of a workflow. A task id cannot be replaced,
//! because expressions and scripts contain it. A definition gets its other ids as aliases instead.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::types::date_record::{Outline, RunRecord};
use crate::types::id::Name;
use crate::types::run::ArchivedRun;
use crate::types::workflow::Definition;

/// The renames of the workflows that exist.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Renames {
    /// The current name for each former one. No other workflow may take a former name.
    pub(crate) workflows: BTreeMap<Name, Name>,
    /// The [`Definition::task_aliases`] of each workflow's latest version.
    pub(crate) tasks: BTreeMap<Name, BTreeMap<Name, Name>>,
}

/// Collects pairs of a former and a current name.
impl FromIterator<(Name, Name)> for Renames {
    fn from_iter<T: IntoIterator<Item = (Name, Name)>>(pairs: T) -> Self {
        Self { workflows: pairs.into_iter().collect(), tasks: BTreeMap::new() }
    }
}

impl Renames {
    pub(crate) fn is_empty(&self) -> bool {
        self.workflows.is_empty() && self.tasks.is_empty()
    }

    /// Returns the name that a workflow has now.
    #[must_use]
    pub fn current<'a>(&'a self, name: &'a Name) -> &'a Name {
        self.workflows.get(name).unwrap_or(name)
    }

    /// Returns each former name of a workflow, with the current one.
    pub fn all(&self) -> impl Iterator<Item = (&Name, &Name)> {
        self.workflows.iter()
    }

    /// Returns the current name of a workflow, and then its former ones.
    pub fn names_of<'a>(&'a self, name: &'a Name) -> impl Iterator<Item = &'a Name> {
        let current = self.current(name);
        let former = self.all().filter(move |(_, now)| *now == current).map(|(old, _)| old);
        [current].into_iter().chain(former)
    }

    /// Replaces a former name.
    pub fn update(&self, name: &mut Name) {
        if let Some(current) = self.workflows.get(name) {
            name.clone_from(current);
        }
    }

    /// Returns a definition of `workflow` with the current names, unless it has them.
    #[must_use]
    pub fn follow(&self, workflow: &Name, definition: &Definition) -> Option<Definition> {
        if self.is_empty() {
            return None;
        }
        let aliases = self.aliases(workflow, definition);
        let is_behind = definition.named_workflows().any(|it| self.workflows.contains_key(it));
        (is_behind || aliases != *definition.task_aliases).then(|| {
            let mut followed = definition.clone();
            followed.visit_workflows(|name| self.update(name));
            followed.task_aliases.0 = aliases;
            followed
        })
    }

    /// Adds to a definition's aliases every other id that one of its tasks has had or has now.
    fn aliases(&self, workflow: &Name, definition: &Definition) -> BTreeMap<Name, Name> {
        let mut found = definition.task_aliases.0.clone();
        let Some(known) = self.tasks.get(self.current(workflow)) else { return found };
        let own_id = |id: &Name| Some(&definition.tasks[definition.position(id.as_str())?].id);
        for (alias, current) in known {
            let mut others = known.iter().filter(|(_, id)| *id == current).map(|(other, _)| other);
            let Some(own) = own_id(current).or_else(|| others.find_map(own_id)) else { continue };
            let lacking = [alias, current].into_iter().filter(|id| own_id(id).is_none());
            found.extend(lacking.map(|id| (id.clone(), own.clone())));
        }
        found
    }

    /// Gives a stored run the current names.
    #[must_use]
    pub fn follow_run(&self, mut found: ArchivedRun) -> ArchivedRun {
        if let Some(followed) = self.follow(&found.run.workflow, &found.definition) {
            found.definition = Arc::new(followed);
        }
        if self.workflows.contains_key(&found.run.workflow) {
            self.update(&mut Arc::make_mut(&mut found.run).workflow);
        }
        found
    }

    /// Gives the records of a workflow the current names.
    pub(crate) fn follow_records(&self, workflow: &Name, records: &mut [RunRecord]) {
        if self.is_empty() {
            return;
        }
        let mut last: Option<(Arc<Outline>, Arc<Outline>)> = None;
        for record in records {
            record.triggers.iter_mut().for_each(|input| self.update(&mut input.workflow));
            last.take_if(|(stored, _)| *stored != record.outline);
            let (_, followed) = last.get_or_insert_with(|| {
                (Arc::clone(&record.outline), Arc::new(self.outline(workflow, &record.outline)))
            });
            record.outline = Arc::clone(followed);
        }
    }

    fn outline(&self, workflow: &Name, stored: &Outline) -> Outline {
        let (mut outline, known) = (stored.clone(), self.tasks.get(self.current(workflow)));
        let is_free = |id: &&Name| stored.tasks.iter().all(|task| task.id != **id);
        for task in &mut outline.tasks {
            task.inputs.iter_mut().for_each(|input| self.update(&mut input.workflow));
            let Some(known) = known else { continue };
            if let Some(current) = known.get(&task.id).filter(is_free) {
                task.id = current.clone();
            }
            let aliases = known.iter().filter(|(_, id)| **id == task.id);
            task.aliases = aliases.map(|(alias, _)| alias.clone()).collect();
        }
        outline
    }
}
