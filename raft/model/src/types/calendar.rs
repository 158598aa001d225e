//! Calendars, which select the days on which schedules fire.
//!
//! Only [`plan`](crate::plan) interprets day patterns. Apply never does.

use serde::{Deserialize, Serialize};

use crate::types::setting::{SettingValue, Settings};

/// The days on which a schedule may fire.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Calendar {
    /// The days to include, such as `MON-FRI` or `2026-12-24`. If empty, all days are included.
    pub include: Vec<String>,
    /// The days to exclude.
    pub exclude: Vec<String>,
    /// How to handle a scheduled time on an excluded day.
    pub shift: Shift,
}

/// How to handle a scheduled time on a day that the calendar excludes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub enum Shift {
    /// Skip the run.
    #[default]
    Skip,
    /// Run at the same time on the next included day, unless the schedule already fires that day.
    Next,
    /// Run at the same time on the previous included day, unless the schedule already fires that
    /// day.
    Previous,
}

impl Calendar {
    /// Returns the size in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.include.iter().chain(&self.exclude).map(String::len).sum()
    }
}

/// Looks up a calendar by name.
#[must_use]
pub fn calendar<'s>(calendars: &'s Settings, name: &str) -> Option<&'s Calendar> {
    match &calendars.get(name)?.value {
        SettingValue::Calendar(calendar) => Some(calendar),
        SettingValue::Variable(_)
        | SettingValue::Environment(_)
        | SettingValue::EnvironmentWithSetup { .. }
        | SettingValue::Secret(_)
        | SettingValue::Channel(_)
        | SettingValue::Connection(_) => None,
    }
}
