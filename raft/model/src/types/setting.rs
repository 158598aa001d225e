//! Settings: named values that all workflows share, managed outside workflow files.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::types::alert_outbox::{CHANNELS_MAX, Channel};
use crate::types::calendar::Calendar;
use crate::types::id::{Json, Name};
use crate::types::secret::Sealed;
use crate::types::task::LogStamp;
use crate::types::version_tag::VersionTag;

/// Maximum number of settings of one kind. Every node and every snapshot holds all of them.
pub const SETTINGS_MAX: usize = 10_000;

/// Maximum size of a setting in bytes; the same as the limit on a task's environment.
pub const SETTING_BYTES_MAX: usize = 64 * 1024;

/// The kind of a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum SettingKind {
    /// See [`SettingValue::Variable`].
    Variable,
    /// See [`SettingValue::Environment`].
    Environment,
    /// See [`SettingValue::Secret`].
    Secret,
    /// See [`SettingValue::Channel`].
    Channel,
    /// See [`SettingValue::Calendar`].
    Calendar,
}

impl SettingKind {
    /// Returns the maximum number of settings of this kind.
    #[must_use]
    pub fn count_max(self) -> usize {
        match self {
            Self::Variable | Self::Environment | Self::Secret | Self::Calendar => SETTINGS_MAX,
            Self::Channel => CHANNELS_MAX,
        }
    }
}

// Stored text: part of format 1, do not reword.
impl fmt::Display for SettingKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Variable => "variable",
            Self::Environment => "environment",
            Self::Secret => "secret",
            Self::Channel => "channel",
            Self::Calendar => "calendar",
        })
    }
}

/// The value of a setting.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum SettingValue {
    /// The value of `vars.NAME`, unless the workflow or the run overrides it.
    Variable(Json),
    /// Environment variables for the tasks that select it. Values may be templates.
    Environment(BTreeMap<String, String>),
    /// An encrypted value, revealed only to tasks that request it. The log alone cannot reveal it.
    Secret(Sealed),
    /// A notification channel.
    Channel(Channel),
    /// The days on which the schedules that use it may fire.
    Calendar(Calendar),
}

impl SettingValue {
    /// Returns the kind of setting.
    #[must_use]
    pub fn kind(&self) -> SettingKind {
        match self {
            Self::Variable(_) => SettingKind::Variable,
            Self::Environment(_) => SettingKind::Environment,
            Self::Secret(_) => SettingKind::Secret,
            Self::Channel(_) => SettingKind::Channel,
            Self::Calendar(_) => SettingKind::Calendar,
        }
    }

    /// Returns the size in bytes.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Variable(value) => value.as_str().len(),
            Self::Secret(sealed) => sealed.body.len(),
            Self::Calendar(calendar) => calendar.bytes(),
            Self::Environment(env) | Self::Channel(Channel { options: env, .. }) => {
                env.iter().map(|(name, value)| name.len() + value.len()).sum()
            }
        }
    }
}

/// A stored setting.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Setting {
    /// The current value.
    pub value: SettingValue,
    /// Starts at 1 and increases with each change.
    pub version: u32,
    /// When the setting was last changed.
    pub changed: LogStamp,
}

impl Setting {
    /// Returns the version tag for optimistic concurrency control.
    #[must_use]
    pub fn tag(&self) -> VersionTag {
        VersionTag::new(self.version, self.changed.index)
    }
}

/// The settings of one kind, by name. Shared, so that the planner can read them without copying.
pub type Settings = Arc<BTreeMap<Name, Setting>>;
