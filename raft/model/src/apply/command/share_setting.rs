//! Share a setting with other namespaces.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::state::State;
use crate::types::id::Name;
use crate::types::namespace::Audience;
use crate::types::namespace_error::NamespaceError;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::setting::SettingKind;

/// Replaces the audience of a setting. The setting keeps its version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareSetting {
    /// The kind of setting.
    pub kind: SettingKind,
    /// The stored name. Must exist.
    pub name: Name,
    /// The namespaces that may use the setting by its local name. They must exist.
    pub with: Audience,
}

impl ShareSetting {
    pub(super) fn apply(self, state: &mut State) -> Result<Reply, Rejection> {
        self.check(state)?;

        let Self { kind, name, with } = self;
        if let Some(found) = Arc::make_mut(state.settings.entry(kind).or_default()).get_mut(&name) {
            found.shared_with.0 = with;
        }
        state.on_calendar_changed(kind, &name);
        Ok(Reply::Done)
    }

    fn check(&self, state: &State) -> Result<(), Rejection> {
        let Self { kind, ref name, ref with } = *self;
        let settings = state.settings(kind);
        if !settings.contains_key(name) {
            return Err(Rejection::NoSuchSetting { kind, name: name.clone() });
        }
        if let Audience::Only(listed) = with {
            state.check_namespaces(listed)?;
        }
        let mut rivals = settings.iter().filter(|(_, other)| other.shared_with.overlaps(with));
        if let Some((other, _)) =
            rivals.find(|(other, _)| *other != name && other.local_str() == name.local_str())
        {
            return Err(NamespaceError::AlreadyShared { kind, other: other.clone() }.into());
        }
        let owner = name.namespace();
        state.check_unused(kind, name, |it| !it.is_in(&owner) && !with.includes(it.namespace_str()))
    }
}
