//! Wire types for the plans of repairs.

use std::collections::BTreeMap;

use quorate_model::Name;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::timeline::{ReusedItemsView, TriggeredView};
use crate::error::ValidationIssue;
use crate::time::Time;

/// The work that a repair would do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RepairPlan {
    /// Identifies this plan. Send it with the request to start exactly this work.
    pub digest: String,
    /// The dates that need work, in execution order.
    pub dates: Vec<RepairDateView>,
    /// Facts to consider before starting.
    pub warnings: Vec<String>,
    /// The same facts with their names.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub named_warnings: Vec<ValidationIssue>,
    /// The number of dates whose withdrawn results `keep_results` declares to be fine.
    #[serde(default)]
    pub kept_dates: usize,
}

impl RepairPlan {
    /// Returns the number of dates that are not blocked.
    #[must_use]
    pub fn repairable(&self) -> usize {
        self.dates.iter().filter(|date| date.action != RepairAction::Blocked).count()
    }
}

/// The plan for one date.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RepairDateView {
    /// Workflow name.
    pub workflow: Name,
    /// Workflow version that the run executes.
    pub version: u32,
    /// The logical date in UTC.
    pub logical_time: Time,
    /// The logical date in the workflow's time zone.
    pub local: String,
    /// `missing`, `running`, `incomplete`, `failed`, `stale` or `succeeded`.
    pub state: String,
    /// What the repair does with the date.
    pub action: RepairAction,
    /// The reason, if the repair starts no run itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
    /// The tasks that run, without hooks.
    pub tasks: Vec<RepairTask>,
    /// The tasks whose earlier results the run uses.
    pub reused: Vec<Name>,
    /// The versions that made those results.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reused_versions: Vec<ReusedVersion>,
    /// The items of `for_each` tasks whose earlier results the run uses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reused_items: Vec<ReusedItemsView>,
    /// The workflows that the run triggers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub triggers: Vec<TriggeredView>,
    /// The parameters that do not take their defaults.
    pub params: Map<String, Value>,
    /// The variables that the run overrides.
    pub vars: BTreeMap<Name, Value>,
}

/// The reused results of one version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ReusedVersion {
    /// Workflow version.
    pub version: u32,
    /// The tasks that have their results from it.
    pub tasks: Vec<Name>,
    /// Whether the workflow file has changed since.
    pub is_source_changed: bool,
    /// The first 20 project files that have changed since. Absent if the old files are gone.
    pub changed_files: Option<Vec<String>>,
}

impl ReusedVersion {
    /// Lists what has changed since. `translate` maps the fixed phrases.
    pub fn changes(&self, translate: impl Fn(&'static str) -> String) -> String {
        let source = self.is_source_changed.then(|| translate("the workflow file"));
        let files = self.changed_files.clone().unwrap_or_else(|| vec![translate("unknown files")]);
        source.into_iter().chain(files).collect::<Vec<_>>().join(", ")
    }
}

impl RepairDateView {
    /// Describes the work, such as `clean (failed), load`.
    #[must_use]
    pub fn work(&self) -> String {
        if let Some(detail) = &self.detail {
            return detail.clone();
        }
        if self.tasks.is_empty() {
            return "none; a new run completes the date".to_owned();
        }
        self.tasks.iter().map(|task| task.describe(str::to_owned)).collect::<Vec<_>>().join(", ")
    }

    /// Names the reused items, such as `load[eu, us]`.
    #[must_use]
    pub fn items(&self) -> String {
        self.reused_items.iter().map(ReusedItemsView::describe).collect::<Vec<_>>().join(", ")
    }

    /// Describes the parameters and variables, such as `vars.stage="dev"`.
    #[must_use]
    pub fn values(&self) -> String {
        let params = self.params.iter().map(|(name, value)| format!("params.{name}={value}"));
        let vars = self.vars.iter().map(|(name, value)| format!("vars.{name}={value}"));
        params.chain(vars).collect::<Vec<_>>().join(" ")
    }
}

/// What a repair does with a date.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum RepairAction {
    /// Start a run.
    Run,
    /// Wait for a run that is active, or that a workflow trigger starts.
    Wait,
    /// Nothing, because the date cannot be repaired now.
    Blocked,
}

/// A task that a repair runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RepairTask {
    /// Task ID.
    pub id: Name,
    /// Why the task runs. Absent if it follows another task that runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<RepairCause>,
    /// The value that differs from the one that the task received, such as `params.region`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changed: Option<String>,
    /// Whether the task was lost, so that its work may have been done. The cause is then `failed`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lost: bool,
}

impl RepairTask {
    /// Describes the task and why it runs. `translate` maps the fixed phrases.
    pub fn describe(&self, translate: impl Fn(&'static str) -> String) -> String {
        let Self { id, cause, changed, lost } = self;
        let cause = cause.map(|cause| if *lost { "lost, outcome unknown" } else { cause.text() });
        match (cause.map(translate), changed) {
            (Some(cause), Some(changed)) => format!("{id} ({cause}: {changed})"),
            (Some(cause), None) => format!("{id} ({cause})"),
            (None, _) => id.to_string(),
        }
    }
}

/// Why a repair runs a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum RepairCause {
    /// The request names the task.
    Requested,
    /// The task failed or was cancelled.
    Failed,
    /// The task has no result for the date.
    Missing,
    /// The task read results that were recomputed, or that this repair recomputes.
    Stale,
    /// The task ran with code or settings that were withdrawn.
    Withdrawn,
    /// The task is new, or its result does not fit the latest version.
    GraphChanged,
    /// The task ran with other parameters or variables.
    ValuesChanged,
    /// A later task needs the result, and its run is no longer in the history.
    ResultExpired,
    /// A later task needs the artifacts, and they cannot be read.
    ArtifactsGone,
    /// The caller may not reuse an earlier approval.
    Approval,
}

impl RepairCause {
    /// Describes the cause in a few words.
    #[must_use]
    pub fn text(self) -> &'static str {
        match self {
            Self::Requested => "requested",
            Self::Failed => "failed",
            Self::Missing => "missing",
            Self::Stale => "stale",
            Self::Withdrawn => "withdrawn",
            Self::GraphChanged => "graph changed",
            Self::ValuesChanged => "ran with other values",
            Self::ResultExpired => "result expired",
            Self::ArtifactsGone => "artifacts unavailable",
            Self::Approval => "needs a new approval",
        }
    }
}
