//! Queries about namespaces and their boundaries.

use crate::state::State;
use crate::types::id::Name;
use crate::types::namespace::{DEFAULT_NAME, Namespace};
use crate::types::namespace_error::NamespaceError;
use crate::types::namespace_record::{Access, NamespaceGrant, NamespaceRecord};
use crate::types::setting::{Setting, SettingKind};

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
        let owner = name.namespace();
        if name.is_full() && owner.is_default() {
            return Err(NamespaceError::Invalid(format!("write {name} as {}", name.local_str())));
        }
        self.check_namespaces([&owner])
    }
}
