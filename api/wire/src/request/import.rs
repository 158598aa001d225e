//! The request bodies that move a workflow from another scheduler.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::Name;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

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
    /// Tasks that were skipped.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub skipped_tasks: BTreeSet<Name>,
    /// Labels of the run, besides those of its workflow.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<Name, String>,
    /// Parameters of the run, besides those of its schedule.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub params: Map<String, Value>,
    /// The other scheduler's own record of the run, up to 1 MiB. The run returns it unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub record: Option<Value>,
    /// Whether a schedule started the run. The paused schedule then moves past its time, even if
    /// that is none of its own times.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub scheduled: bool,
}

/// The updates of assets for which another scheduler has not started a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ImportAssetEventsRequest {
    /// The events, oldest first.
    pub events: Vec<ImportedAssetEvent>,
}

/// One update of an asset.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ImportedAssetEvent {
    /// Name of the asset.
    pub asset: String,
    /// Time of the update.
    pub time: Time,
    /// Data about the update.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub extra: Option<Value>,
}

impl ImportDateRequest {
    /// Creates a result in which no task ran.
    #[must_use]
    pub fn new(logical_time: Time, succeeded: bool) -> Self {
        let (succeeded_tasks, failed_tasks, note) = Default::default();
        let (skipped_tasks, labels, params, record) = Default::default();
        Self {
            logical_time,
            succeeded,
            succeeded_tasks,
            failed_tasks,
            note,
            skipped_tasks,
            labels,
            params,
            record,
            scheduled: false,
        }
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
