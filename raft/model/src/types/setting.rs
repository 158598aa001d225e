//! Settings: named values that the workflows of a namespace share, managed outside their files.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::format::Since;
use crate::types::alert_outbox::{CHANNELS_MAX, Channel};
use crate::types::calendar::Calendar;
use crate::types::connection::Connection;
use crate::types::environment_history::EnvironmentHistory;
use crate::types::id::{Json, Name, UnixMs};
use crate::types::namespace::{Audience, Namespace};
use crate::types::secret::Sealed;
use crate::types::task::LogStamp;
use crate::types::token::WorkflowPattern;
use crate::types::version_tag::VersionTag;

/// Maximum number of settings of one kind per namespace. Every node and snapshot holds them all.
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
    /// See [`SettingValue::Connection`].
    Connection,
}

impl SettingKind {
    /// Returns the maximum number of settings of this kind.
    #[must_use]
    pub fn count_max(self) -> usize {
        match self {
            Self::Variable
            | Self::Environment
            | Self::Secret
            | Self::Calendar
            | Self::Connection => SETTINGS_MAX,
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
            Self::Connection => "connection",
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
    /// An environment that also has a setup script. Build it with [`Self::environment`].
    EnvironmentWithSetup {
        /// See [`Self::Environment`].
        env: BTreeMap<String, String>,
        /// Shell commands that are sourced before the task. They are literal, not a template.
        #[serde(serialize_with = "crate::format::since::<2, _, _>")]
        setup: String,
    },
    /// A named database or service.
    #[serde(serialize_with = "crate::format::since::<3, _, _>")]
    Connection(Box<Connection>),
}

impl SettingValue {
    /// Creates an environment. One without a setup script can be stored in format 1.
    #[must_use]
    pub fn environment(env: BTreeMap<String, String>, setup: Option<String>) -> Self {
        match setup.filter(|setup| !setup.is_empty()) {
            Some(setup) => Self::EnvironmentWithSetup { env, setup },
            None => Self::Environment(env),
        }
    }

    /// Returns the variables, if this is an environment.
    #[must_use]
    pub fn env(&self) -> Option<&BTreeMap<String, String>> {
        match self {
            Self::Environment(env) | Self::EnvironmentWithSetup { env, .. } => Some(env),
            Self::Variable(_)
            | Self::Secret(_)
            | Self::Channel(_)
            | Self::Calendar(_)
            | Self::Connection(_) => None,
        }
    }

    /// Returns the setup script, if this is an environment that has one.
    #[must_use]
    pub fn setup(&self) -> Option<&str> {
        let Self::EnvironmentWithSetup { setup, .. } = self else { return None };
        Some(setup)
    }

    /// Returns the connection, if this is one.
    #[must_use]
    pub fn connection(&self) -> Option<&Connection> {
        let Self::Connection(connection) = self else { return None };
        Some(connection)
    }

    /// Returns the encrypted part of a secret or a connection.
    #[must_use]
    pub fn sealed(&self) -> Option<&Sealed> {
        if let Self::Secret(sealed) = self {
            Some(sealed)
        } else if let Self::Channel(channel) = self {
            channel.sealed.as_ref()
        } else {
            self.connection()?.sealed.as_ref()
        }
    }

    /// Like [`sealed`](Self::sealed), but not for a secret that has a source.
    #[must_use]
    pub fn encrypted(&self) -> Option<&Sealed> {
        self.sealed().filter(|sealed| sealed.is_encrypted())
    }

    pub(crate) fn sealed_mut(&mut self) -> Option<&mut Sealed> {
        if let Self::Secret(sealed) = self {
            return Some(sealed);
        } else if let Self::Channel(channel) = self {
            return channel.sealed.0.as_mut();
        }
        let Self::Connection(connection) = self else { return None };
        connection.sealed.as_mut()
    }

    /// Returns the kind of setting.
    #[must_use]
    pub fn kind(&self) -> SettingKind {
        match self {
            Self::Variable(_) => SettingKind::Variable,
            Self::Environment(_) | Self::EnvironmentWithSetup { .. } => SettingKind::Environment,
            Self::Secret(_) => SettingKind::Secret,
            Self::Channel(_) => SettingKind::Channel,
            Self::Calendar(_) => SettingKind::Calendar,
            Self::Connection(_) => SettingKind::Connection,
        }
    }

    /// Returns the variables of an environment, or the options of a channel, that may be templates.
    pub fn templates(&self) -> impl Iterator<Item = (&String, &String)> {
        let options = if let Self::Channel(channel) = self { Some(&channel.options) } else { None };
        self.env().or(options).into_iter().flatten().filter(|(_, text)| text.contains("${"))
    }

    /// Returns the size in bytes.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Variable(value) => value.as_str().len(),
            Self::Secret(sealed) => sealed.body.len(),
            Self::Calendar(calendar) => calendar.bytes(),
            Self::Connection(connection) => connection.bytes(),
            Self::Environment(env)
            | Self::EnvironmentWithSetup { env, .. }
            | Self::Channel(Channel { options: env, .. }) => {
                let of_env: usize = env.iter().map(|(name, value)| name.len() + value.len()).sum();
                let sealed = self.sealed().map_or(0, |sealed| sealed.body.len());
                of_env + sealed + self.setup().map_or(0, str::len)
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
    /// The workflows that may use a secret or a connection. Empty means all.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub workflows: Since<2, Vec<WorkflowPattern>>,
    /// The other namespaces whose workflows may use the setting.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub shared_with: Since<3, Audience>,
    /// The edits of an environment.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub(crate) history: Since<5, Option<Box<EnvironmentHistory>>>,
    /// The earlier values of a calendar, oldest first, each with the time of its replacement.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub(crate) earlier_calendars: Since<5, Vec<(UnixMs, Calendar)>>,
    /// Whether the value was written for today's rules for types. The expressions of any other are
    /// converted when they are used.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub checks_types: Since<6, bool>,
}

/// The first version of a setting that no log entry has stored.
impl From<SettingValue> for Setting {
    fn from(value: SettingValue) -> Self {
        let (changed, workflows, shared_with, history, earlier_calendars) = Default::default();
        let checks_types = Since(value.templates().next().is_some());
        Self {
            value,
            version: 1,
            changed,
            workflows,
            shared_with,
            history,
            earlier_calendars,
            checks_types,
        }
    }
}

impl Setting {
    /// Whether its expressions must be converted when they are used.
    #[must_use]
    pub fn is_older(&self) -> bool {
        !*self.checks_types && self.value.templates().next().is_some()
    }

    /// Whether a workflow may use the setting.
    #[must_use]
    pub fn is_available_to(&self, workflow: &Name) -> bool {
        self.workflows.is_empty() || self.workflows.iter().any(|one| one.covers(workflow))
    }

    /// Returns the version tag for optimistic concurrency control.
    #[must_use]
    pub fn tag(&self) -> VersionTag {
        VersionTag::new(self.version, self.changed.index)
    }
}

/// The settings of one kind, by name. Shared, so that the planner can read them without copying.
pub type Settings = Arc<BTreeMap<Name, Setting>>;

impl Namespace {
    /// Finds the setting that a bare name means here: the namespace's own, or else one that is
    /// shared with it. Returns its stored name too. A full name finds nothing.
    #[must_use]
    pub fn setting<'a>(&self, all: &'a Settings, local: &str) -> Option<(&'a Name, &'a Setting)> {
        if local.contains(':') {
            return None;
        }
        let is_match = |(name, setting): &(&Name, &Setting)| {
            setting.shared_with.includes(self.as_str()) && name.local_str() == local
        };
        // At most one matches. It is usually in `default`, which saves the scan.
        let shared = || all.get_key_value(local).into_iter().chain(all.iter()).find(is_match);
        all.get_key_value(&*self.resolve_text(local)).or_else(shared)
    }

    /// Returns all that [`setting`](Self::setting) can find, by stored name.
    pub fn settings<'a>(&self, all: &'a Settings) -> impl Iterator<Item = (&'a Name, &'a Setting)> {
        all.iter().filter(move |(name, setting)| {
            name.is_in(self)
                || (setting.shared_with.includes(self.as_str())
                    && !all.contains_key(&*self.resolve_text(name.local_str())))
        })
    }
}
