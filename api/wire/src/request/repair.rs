//! The request body that repairs dates.

use serde::{Deserialize, Serialize};

/// The dates and tasks to repair. Set `from`, `cells`, `made_by`, `asset` or `stale`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct RepairRequest {
    /// Start of the range, such as `2026-11-01` or `2026-11-01T09:30`.
    pub from: Option<String>,
    /// End of the range, inclusive. A date includes the whole day. Default: now.
    pub to: Option<String>,
    /// Single dates, or tasks of single dates, to use instead of a range.
    pub cells: Vec<RepairCell>,
    /// A deploy whose results to repair. A range then limits the dates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub made_by: Option<u64>,
    /// An asset whose failed, stale and missing dates to repair, with the stale dates that they read
    /// and the dates that have read them. A range then limits the asset's dates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub asset: Option<String>,
    /// Select only stale dates, and the dates that have read them. A range then limits the former.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stale: bool,
    /// Tasks to rerun on every selected date, with their downstream tasks. By default, the failed,
    /// missing and stale tasks run.
    pub tasks: Vec<String>,
    /// Also repair the dates that read the selected dates, directly or indirectly.
    pub downstream: bool,
    /// Maximum number of concurrent runs. Default: 1.
    pub parallel: Option<u32>,
    /// Return the plan without starting it.
    pub dry_run: bool,
    /// The `digest` of a previewed plan. It confirms that plan, with the successes that it repeats.
    /// The request fails if the plan has changed.
    pub digest: Option<String>,
    /// Keep the successes that the repair would repeat although they were not selected. The request
    /// is refused if one cannot be kept. The withdrawn results of the dates are kept permanently.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keep_results: bool,
    /// Allow successes to run again although they were not selected. Without it, such a request is
    /// refused with `repeats-success`. A dry run lists them in its warnings.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub repeat_successes: bool,
}

/// A date, or one task of a date.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RepairCell {
    /// The exact logical date, such as `2026-11-01T02:00:00Z`.
    pub date: String,
    /// A task to rerun with its downstream tasks.
    pub task: Option<String>,
}

/// The new position of a cursor.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ResetCursorRequest {
    /// ID of a task that has a cursor.
    pub task: String,
    /// Position at which its next run starts. Default: the beginning.
    #[serde(default)]
    pub value: serde_json::Value,
}
