//! Delete a variable, an environment, a secret, a channel or a calendar.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::state::State;
use crate::types::id::Name;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::setting::{Setting, SettingKind};
use crate::types::version_tag::VersionTag;

/// Deletes a setting. If it is set again, it restarts at version 1.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteSetting {
    /// The kind of setting.
    #[serde(serialize_with = "gated")]
    pub kind: SettingKind,
    /// Must exist.
    pub name: Name,
    /// The expected version, or `None` to skip the check.
    pub expected: Option<VersionTag>,
}

/// A variant without content cannot mark the format that added it, so the field does.
fn gated<S: serde::Serializer>(kind: &SettingKind, serializer: S) -> Result<S::Ok, S::Error> {
    if *kind == SettingKind::Connection {
        return crate::format::since::<3, _, _>(kind, serializer);
    }
    kind.serialize(serializer)
}

impl DeleteSetting {
    pub(super) fn apply(self, state: &mut State) -> Result<Reply, Rejection> {
        let Self { kind, name, expected } = self;
        let found = state.settings(kind).get(&name).map(Setting::tag);
        if found.is_none() {
            return Err(Rejection::NoSuchSetting { kind, name });
        }
        if let Some((expected, current)) = VersionTag::mismatch(expected, found) {
            return Err(Rejection::SettingMismatch { kind, name, expected, current });
        }
        state.check_unused(kind, &name, |_| true)?;

        Arc::make_mut(state.settings.entry(kind).or_default()).remove(&name);
        if kind == SettingKind::Channel {
            state.drop_outbox(&name);
        }
        state.on_calendar_changed(kind, &name);
        Ok(Reply::Done)
    }
}
