//! Delete a variable, an environment, a secret, a channel or a calendar.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Rejection, Reply};
use crate::state::State;
use crate::{Name, Setting, SettingKind, VersionTag};

/// Deletes a setting. If it is set again, it restarts at version 1.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteSetting {
    /// The kind of setting.
    pub kind: SettingKind,
    /// Must exist.
    pub name: Name,
    /// The expected version, or `None` to skip the check.
    pub expected: Option<VersionTag>,
}

impl DeleteSetting {
    pub(super) fn apply(self, state: &mut State) -> Result<Reply, Rejection> {
        let Self { kind, name, expected } = self;
        let found = state.settings(kind).get(&name).map(Setting::tag);
        if found.is_none() {
            return Err(Rejection::NoSuchSetting { kind, name });
        }
        if let Some((expected, current)) = VersionTag::mistake(expected, found) {
            return Err(Rejection::SettingMismatch { kind, name, expected, current });
        }
        let user = match kind {
            SettingKind::Channel => state.alerting(&name),
            SettingKind::Calendar => state.going_by(&name),
            SettingKind::Variable | SettingKind::Environment | SettingKind::Secret => None,
        };
        if let Some(workflow) = user.cloned() {
            return Err(Rejection::SettingInUse { kind, name, workflow });
        }
        if kind == SettingKind::Calendar
            && let Some(schedule) = state.undecided_by(&name)
        {
            return Err(Rejection::CalendarNeeded { calendar: name, schedule });
        }

        Arc::make_mut(state.settings.entry(kind).or_default()).remove(&name);
        if kind == SettingKind::Channel {
            state.drop_mailbox(&name);
        }
        state.follow_calendar(kind, &name);
        Ok(Reply::Done)
    }
}
