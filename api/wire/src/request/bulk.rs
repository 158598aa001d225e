//! Request bodies that rerun, cancel or delete several runs at once.

use quorate_model::RunId;
use serde::{Deserialize, Serialize};

use super::{BY_BYTES_MAX, REASON_BYTES_MAX, RetryScope, RetryVersion, at_most};

/// Maximum number of runs in one bulk request, and in one page of its preview.
pub const BULK_RUNS_MAX: usize = 500;

/// The runs of a bulk action.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct BulkRequest {
    /// IDs of at most 500 runs, which are rerun in this order. Omit the field in a dry run to
    /// select runs with the filters in the query.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub runs: Option<Vec<RunId>>,
    /// Preview the action without changing any run.
    pub dry_run: bool,
}

/// Options for rerunning several runs.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct BulkRetryOptions {
    /// Which tasks of each run to rerun. Default: `failed`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scope: Option<RetryScope>,
    /// Include runs that already have a rerun. By default, they are skipped.
    pub again: bool,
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
    /// Name of the requester. It is not verified.
    #[serde(deserialize_with = "at_most::<BY_BYTES_MAX, _>")]
    pub by: String,
    /// Reason to record with each rerun.
    #[serde(deserialize_with = "at_most::<REASON_BYTES_MAX, _>")]
    pub reason: String,
}

/// Options for cancelling several runs.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct BulkCancelOptions {
    /// Kill running tasks immediately, with no grace period.
    pub force: bool,
    /// Time that running tasks get to exit, such as `30s`. Default: the worker's grace period.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grace: Option<String>,
    /// Name of the requester. It is not verified.
    #[serde(deserialize_with = "at_most::<BY_BYTES_MAX, _>")]
    pub by: String,
    /// Reason to record with each run.
    #[serde(deserialize_with = "at_most::<REASON_BYTES_MAX, _>")]
    pub reason: String,
}
