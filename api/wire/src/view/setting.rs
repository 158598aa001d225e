//! Variables, environments, secrets and calendars on the wire.

use std::collections::BTreeMap;

use quorate_model::{Name, Setting, SettingKind, SettingValue, Shift, WorkflowPattern};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::time::Time;

/// A named, cluster-wide setting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "{T}Setting"))]
pub struct SettingView<T> {
    /// Name, unique among settings of this kind.
    pub name: Name,
    /// The setting's content.
    #[serde(flatten)]
    pub content: T,
    /// Workflows that may use a secret or a connection. Absent means all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub workflows: Vec<WorkflowPattern>,
    /// Version, starting at 1 and incremented by every change.
    pub version: u32,
    /// When the setting was last changed.
    pub updated_at: Time,
    /// Log index of the last change.
    pub index: u64,
}

/// The content of one kind of setting.
pub trait Content: Clone + Serialize + DeserializeOwned + Send + 'static {
    /// The kind of setting.
    const KIND: SettingKind;
    /// The API path segment, such as `variables` in `/v1/variables`.
    const PATH: &'static str;

    /// Converts a stored value. Returns `None` for a setting of another kind.
    fn of(value: &SettingValue) -> Option<Self>;
}

/// A variable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Variable {
    /// Value of `vars.NAME`. It can be any JSON value.
    pub value: Value,
}

impl Content for Variable {
    const KIND: SettingKind = SettingKind::Variable;
    const PATH: &'static str = "variables";

    fn of(value: &SettingValue) -> Option<Self> {
        match value {
            SettingValue::Variable(value) => Some(Self { value: value.value() }),
            SettingValue::Environment(_)
            | SettingValue::EnvironmentWithSetup { .. }
            | SettingValue::Secret(_)
            | SettingValue::Channel(_)
            | SettingValue::Calendar(_)
            | SettingValue::Connection(_) => None,
        }
    }
}

/// The variables of a named environment. [`EnvironmentDefinition`] also has its setup script.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Environment {
    /// Environment variables for the tasks that use this environment. Values may be templates.
    pub env: BTreeMap<String, String>,
}

impl Content for Environment {
    const KIND: SettingKind = SettingKind::Environment;
    const PATH: &'static str = "environments";

    fn of(value: &SettingValue) -> Option<Self> {
        Some(Self { env: value.env()?.clone() })
    }
}

/// A named environment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Environment"))]
pub struct EnvironmentDefinition {
    /// Environment variables for the tasks that use this environment. Values may be templates.
    pub env: BTreeMap<String, String>,
    /// Shell commands that are sourced before each task. They are not a template.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub setup: Option<String>,
}

impl Content for EnvironmentDefinition {
    const KIND: SettingKind = Environment::KIND;
    const PATH: &'static str = Environment::PATH;

    fn of(value: &SettingValue) -> Option<Self> {
        Some(Self { env: value.env()?.clone(), setup: value.setup().map(str::to_owned) })
    }
}

/// A secret. Its value is never returned.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Secret {
    /// ID of the key that encrypts the secret. Empty if the secret has a source.
    pub key: String,
    /// Where the value is read from, such as `vault:secret/sales/db#password`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
}

/// A secret that a node could read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SecretTested {
    /// Name of the secret.
    pub secret: Name,
    /// Where the value was read from. Absent if it is stored in the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
}

impl Content for Secret {
    const KIND: SettingKind = SettingKind::Secret;
    const PATH: &'static str = "secrets";

    fn of(value: &SettingValue) -> Option<Self> {
        match value {
            SettingValue::Secret(sealed) => Some(Self {
                key: value.encrypted().map(|it| it.key.to_string()).unwrap_or_default(),
                source: sealed.source().map(|source| source.to_string()),
            }),
            SettingValue::Variable(_)
            | SettingValue::Environment(_)
            | SettingValue::EnvironmentWithSetup { .. }
            | SettingValue::Channel(_)
            | SettingValue::Calendar(_)
            | SettingValue::Connection(_) => None,
        }
    }
}

/// A calendar that restricts the days on which schedules run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Calendar {
    /// Days to include, such as `MON-FRI` or `2026-12-24`. Empty means all days.
    pub include: Vec<String>,
    /// Days to exclude from the included days.
    pub exclude: Vec<String>,
    /// How to handle a scheduled time on a day that is not in the calendar.
    pub shift: Shift,
}

impl Content for Calendar {
    const KIND: SettingKind = SettingKind::Calendar;
    const PATH: &'static str = "calendars";

    fn of(value: &SettingValue) -> Option<Self> {
        match value {
            SettingValue::Calendar(spec) => {
                let quorate_model::Calendar { include, exclude, shift } = spec.clone();
                Some(Self { include, exclude, shift })
            }
            SettingValue::Variable(_)
            | SettingValue::Environment(_)
            | SettingValue::EnvironmentWithSetup { .. }
            | SettingValue::Secret(_)
            | SettingValue::Channel(_)
            | SettingValue::Connection(_) => None,
        }
    }
}

impl<T: Content> SettingView<T> {
    /// Builds the view from the stored state.
    pub fn of(name: &Name, setting: &Setting) -> Option<Self> {
        Some(Self {
            name: name.clone(),
            content: T::of(&setting.value)?,
            workflows: setting.workflows.0.clone(),
            version: setting.version,
            updated_at: Time(setting.changed.at),
            index: setting.changed.index.0,
        })
    }
}
