//! Request bodies that start, rerun, change and cancel runs.

use std::collections::BTreeMap;

use quorate_model::{Name, RunId};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::{BY_BYTES_MAX, REASON_BYTES_MAX, at_most};

/// Options for starting a run.
// The server parses the keys of `vars` and `labels` as names. The client sends plain strings, so
// that the server reports an invalid name with its position.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct StartRunRequest<K: Ord = Name> {
    /// Values for the workflow's parameters.
    pub params: Map<String, Value>,
    /// Variables to override for this run.
    pub vars: BTreeMap<K, Value>,
    /// Labels to add to those of the workflow.
    pub labels: BTreeMap<K, String>,
    /// Priority. Tasks of runs with a higher priority are dispatched first. Default: the workflow's
    /// priority.
    pub priority: Option<i32>,
    /// Note to add to the run.
    #[serde(deserialize_with = "at_most::<REASON_BYTES_MAX, _>")]
    pub note: String,
    /// Name of the requester. It is not verified.
    #[serde(deserialize_with = "at_most::<BY_BYTES_MAX, _>")]
    pub by: String,
    /// Logical date of the run, such as `2026-11-20`, `2026-11-20T09:30` or `2026-11-20T09:30:00Z`.
    /// A value without an offset is in the workflow's time zone. Default: now.
    pub logical_time: Option<String>,
    /// ID for the new run. It must be an unused UUID. By default, one is generated.
    pub run_id: Option<RunId>,
    /// Run only this task and the tasks downstream of it.
    pub from: Option<String>,
    /// Run only this task and the tasks upstream of it.
    pub until: Option<String>,
    /// Preview the run without starting it.
    pub dry_run: bool,
}

impl<K: Ord> Default for StartRunRequest<K> {
    fn default() -> Self {
        Self {
            params: Map::new(),
            vars: BTreeMap::new(),
            labels: BTreeMap::new(),
            priority: None,
            note: String::new(),
            by: String::new(),
            logical_time: None,
            run_id: None,
            from: None,
            until: None,
            dry_run: false,
        }
    }
}

/// The workflow version to run.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct VersionSelector {
    /// Version number, starting at 1. Default: the latest version.
    pub version: Option<u32>,
}

/// A workflow sent with the request.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InlineWorkflow {
    /// The workflow file, as a string or as a JSON object.
    pub workflow: Value,
    /// Workflow name to use if the file does not set one.
    pub name: Option<String>,
}

/// A request to rerun a finished run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RetryRunRequest {
    /// Which tasks to rerun. Set at most one of `scope`, `from` and `only`. Default: `failed`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scope: Option<RetryScope>,
    /// Rerun this task and all tasks downstream of it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// Rerun only this task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub only: Option<String>,
    /// Failed tasks to count as succeeded instead of rerunning them, each with its outputs, such as
    /// `{"load": {}}`. The tasks downstream of them run. Only with the scope `failed`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub mark_success: BTreeMap<String, Map<String, Value>>,
    /// Parameters to override.
    pub params: Map<String, Value>,
    /// Preview the run without starting it.
    pub dry_run: bool,
}

/// More options of a rerun.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct RetryOptions {
    /// Workflow version to run. Default: `original`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<RetryVersion>,
    /// Keep the successes that the rerun would repeat although they were not selected. The request
    /// is refused if one cannot be kept.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keep_results: bool,
    /// Allow successes to run again although they were not selected. Without it, such a request is
    /// refused with `repeats-success`. A dry run lists them in its warnings.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub repeat_successes: bool,
    /// Cancel the unfinished runs that have the same date and values, instead of waiting for them.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub replace: bool,
    /// Start tasks even if an upstream date is incomplete. A wait task that runs still waits.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub ignore_upstream: bool,
}

/// How a new run treats the other runs of its date, and its upstream dates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct StartOptions {
    /// Cancel the unfinished runs that have the same date and values, instead of waiting for them.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub replace: bool,
    /// Start tasks even if an upstream date is incomplete. A wait task that runs still waits.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub ignore_upstream: bool,
    /// Allow a date that is no scheduled time of the workflow. It becomes a separate date.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub separate_date: bool,
    /// Lets a `copy` append its rows again to a date that already has them. Without it, such a
    /// request is refused with `repeats-success`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub repeat_successes: bool,
}

/// The workflow version of a rerun.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum RetryVersion {
    /// The version of the earlier run.
    Original,
    /// The latest version. Tasks keep their earlier results by ID.
    Latest,
}

/// Which tasks of a run to rerun.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum RetryScope {
    /// Failed tasks and all tasks downstream of them.
    Failed,
    /// All tasks.
    All,
}

/// Changes to a run's note, labels or priority.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct UpdateRunRequest {
    /// Note to add to the run.
    #[serde(deserialize_with = "at_most::<REASON_BYTES_MAX, _>")]
    pub note: String,
    /// Labels to set. A null value removes the label. Other labels are unchanged.
    pub labels: BTreeMap<Name, Option<String>>,
    /// New priority. Tasks of runs with a higher priority are dispatched first. The priority of a
    /// finished run cannot be changed.
    pub priority: Option<i32>,
    /// Name of the requester. It is not verified.
    #[serde(deserialize_with = "at_most::<BY_BYTES_MAX, _>")]
    pub by: String,
}

/// Options for cancelling a run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct CancelOptions {
    /// Kill running tasks immediately, with no grace period. This also works on a run that is
    /// already stopping.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
    /// Time that running tasks get to exit, such as `30s`. Default: the worker's grace period. The
    /// grace period of a task that is already stopping is never extended.
    pub grace: Option<String>,
}
