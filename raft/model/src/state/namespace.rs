//! Queries about namespaces and their boundaries.

use std::collections::BTreeSet;

use crate::state::State;
use crate::types::id::{Name, TaskId};
use crate::types::namespace::{DEFAULT_NAME, Namespace};
use crate::types::namespace_error::NamespaceError;
use crate::types::namespace_record::{Access, NamespaceGrant, NamespaceRecord};
use crate::types::setting::{Setting, SettingKind};
use crate::types::workflow::{Definition, TriggerDefinition};

static DEFAULT: Namespace = Namespace::DEFAULT;
static INITIAL_RECORD: NamespaceRecord = NamespaceRecord::INITIAL;

impl State {
    /// Returns `default`, and then the other namespaces by name.
    pub fn namespaces(&self) -> impl Iterator<Item = (&Namespace, &NamespaceRecord)> {
        let default = (&DEFAULT, self.namespaces.get(DEFAULT_NAME).unwrap_or(&INITIAL_RECORD));
        [default].into_iter().chain(self.namespaces.iter().filter(|(name, _)| !name.is_default()))
    }

    /// Looks up a namespace by name.
    #[must_use]
    pub fn namespace(&self, name: &str) -> Option<&NamespaceRecord> {
        self.namespaces.get(name).or_else(|| (name == DEFAULT_NAME).then_some(&INITIAL_RECORD))
    }

    /// Looks up a setting as a namespace sees it; see [`Namespace::setting`].
    #[must_use]
    pub fn find_setting(
        &self,
        kind: SettingKind,
        namespace: &Namespace,
        local: &str,
    ) -> Option<(&Name, &Setting)> {
        namespace.setting(self.settings.get(&kind)?, local)
    }

    /// Checks that the workflows of a namespace may use `workflow`.
    ///
    /// # Errors
    ///
    /// If the workflow belongs to another namespace, which has given no such grant.
    pub fn check_grant(
        &self,
        from: &Namespace,
        access: Access,
        workflow: &Name,
    ) -> Result<(), NamespaceError> {
        let allows = |grant: &NamespaceGrant| {
            grant.to == *from && grant.access == access && grant.workflows.covers(workflow)
        };
        let has_granted = |owner: &NamespaceRecord| owner.grants.iter().any(allows);
        if workflow.is_in(from) || self.namespace(workflow.namespace_str()).is_some_and(has_granted)
        {
            return Ok(());
        }
        let (namespace, workflow) = (from.clone(), workflow.clone());
        Err(NamespaceError::NotGranted { namespace, access, workflow })
    }

    /// Checks how a [placed](Definition::place_in) definition uses other namespaces.
    ///
    /// # Errors
    ///
    /// If a grant is missing, or a call exchanges more than parameters and outputs.
    pub fn check_boundary(&self, definition: &Definition) -> Result<(), NamespaceError> {
        for task in &definition.tasks {
            for (access, workflow) in task.used_workflows() {
                self.check_grant(&definition.namespace, access, workflow)?;
            }
            let refuse = |action: &str, callee: &Name, instead: &str| {
                Err(NamespaceError::Invalid(format!(
                    "task {} cannot {action} {callee}, which is in another namespace; use its \
                     {instead}",
                    task.id
                )))
            };
            if let Some(callee) = definition.foreign_callee(task).filter(|_| !task.env.is_empty()) {
                return refuse("pass `env` to", callee, "parameters");
            }
            let mut producers =
                task.inputs().iter().filter_map(|input| definition.tasks.get(input.task as usize));
            if let Some(callee) = producers.find_map(|it| definition.foreign_callee(it)) {
                return refuse("take the artifacts of", callee, "outputs");
            }
        }
        let mut triggers = definition.triggers.iter();
        triggers.try_for_each(|trigger| self.check_trigger_grants(&definition.namespace, trigger))
    }

    /// Checks that a trigger of a namespace may follow its upstream workflows.
    ///
    /// # Errors
    ///
    /// If a grant is missing.
    pub fn check_trigger_grants(
        &self,
        from: &Namespace,
        trigger: &TriggerDefinition,
    ) -> Result<(), NamespaceError> {
        trigger
            .source
            .upstreams()
            .iter()
            .try_for_each(|it| self.check_grant(from, Access::Wait, it))
    }

    /// Checks that a task of a live run still has the grants that it needs.
    pub(crate) fn check_task_grants(&self, task: TaskId) -> Result<(), NamespaceError> {
        let Some(run) = self.runs.get(&task.run) else { return Ok(()) };
        let definition = self.definition(run.definition);
        let mut used =
            definition.tasks.get(task.position()).into_iter().flat_map(|it| it.used_workflows());
        used.try_for_each(|(access, it)| self.check_grant(&definition.namespace, access, it))
    }

    /// Returns the deleted namespaces whose runs may still be in the history.
    #[must_use]
    pub fn deleted_namespaces(&self) -> &BTreeSet<Namespace> {
        &self.deleted_namespaces
    }

    /// Every object has an existing namespace, and every run has a definition of its own namespace.
    pub(super) fn check_ownership(&self) -> Result<(), String> {
        let settings = self.settings.values().flat_map(|all| all.keys());
        let mut names = settings
            .chain(self.workflows.keys())
            .chain(self.pools.keys())
            .chain(self.runs_of.keys());
        names.try_for_each(|name| self.check_owner(name)).map_err(|error| error.to_string())?;
        let mut runs = self.runs.iter();
        let stray =
            runs.find(|(_, run)| !run.workflow.is_in(&self.definition(run.definition).namespace));
        stray.map_or(Ok(()), |(id, _)| {
            Err(format!("run {id} has a definition of another namespace"))
        })
    }

    /// Checks that the namespaces exist.
    pub(crate) fn check_namespaces<'a>(
        &self,
        names: impl IntoIterator<Item = &'a Namespace>,
    ) -> Result<(), NamespaceError> {
        let missing = names.into_iter().find(|name| self.namespace(name.as_str()).is_none());
        missing.map_or(Ok(()), |name| Err(NamespaceError::NotFound(name.clone())))
    }

    /// Checks that an object can be stored under this name.
    pub(crate) fn check_owner(&self, name: &Name) -> Result<(), NamespaceError> {
        if name.is_full() && name.namespace_str() == DEFAULT_NAME {
            return Err(NamespaceError::Invalid(format!("write {name} as {}", name.local_str())));
        }
        let owner = self.namespace(name.namespace_str());
        owner.map(drop).ok_or_else(|| NamespaceError::NotFound(name.namespace()))
    }
}
