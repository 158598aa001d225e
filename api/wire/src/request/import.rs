//! The request bodies that move a workflow from another scheduler.

use std::collections::BTreeSet;

use quorate_model::Name;
use serde::{Deserialize, Serialize};

use crate::time::Time;

/// The result that a logical date had in another scheduler.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ImportDateRequest {
    /// Logical date. It must be in the past.
    pub logical_time: Time,
    /// Whether the run succeeded.
    pub succeeded: bool,
    /// Tasks that succeeded. A task in neither list did not run.
    #[serde(default)]
    pub succeeded_tasks: BTreeSet<Name>,
    /// Tasks that failed.
    #[serde(default)]
    pub failed_tasks: BTreeSet<Name>,
    /// Note on the run, such as its ID in the other scheduler.
    #[serde(default)]
    pub note: String,
}

impl ImportDateRequest {
    /// Creates a result in which no task ran.
    #[must_use]
    pub fn new(logical_time: Time, succeeded: bool) -> Self {
        let (succeeded_tasks, failed_tasks, note) = Default::default();
        Self { logical_time, succeeded, succeeded_tasks, failed_tasks, note }
    }
}

/// Options for resuming a schedule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct ResumeScheduleRequest {
    /// Run every scheduled time of the pause that has no run and is later than the last imported
    /// result, whatever the catch-up policy says.
    pub catch_up: bool,
    /// Skip the scheduled times before this past time. A date without an offset is in the
    /// schedule's time zone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
}
