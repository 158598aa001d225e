//! Wire types for the map of dependencies between workflows.

use quorate_model::{Name, RunId};
use serde::{Deserialize, Serialize};

use super::run::RunState;
use super::timeline::OverdueView;
use crate::time::Time;

/// Workflows, and the calls, waits and triggers between their latest versions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DependencyMapView {
    /// At most 200 workflows, sorted by name.
    pub workflows: Vec<MappedWorkflowView>,
    /// At most 600 dependencies between these workflows, sorted by the dependent workflow.
    pub dependencies: Vec<DependencyView>,
    /// Number of workflows that the map would have without its size limits.
    pub total_workflows: usize,
    /// Number of dependencies that the map would have without its size limits.
    pub total_dependencies: usize,
}

/// A workflow on the dependency map.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MappedWorkflowView {
    /// Workflow name.
    pub name: Name,
    /// Whether the workflow exists. Omitted if the caller may not read it; its name then comes from
    /// the file of a readable workflow.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exists: Option<bool>,
    /// Whether the workflow is paused. False if the caller may not read it.
    pub paused: bool,
    /// Schedules of the workflow that are paused by themselves.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub paused_schedules: Vec<quorate_model::ScheduleId>,
    /// Set while a date is overdue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overdue: Option<OverdueView>,
    /// The most recently created run. Sub-workflow runs count, and unsaved runs do not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub latest_run: Option<LatestRunView>,
    /// Number of dependencies from or to this workflow that are not on this map.
    pub omitted: usize,
}

/// The latest run of a workflow on the dependency map.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LatestRunView {
    /// Run ID.
    pub id: RunId,
    /// State of the run.
    pub state: RunState,
    /// When the run was created.
    pub created_at: Time,
}

/// One workflow's dependency on another, or on its own earlier runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DependencyView {
    /// The workflow whose file has the call, the wait or the trigger.
    pub workflow: Name,
    /// How it depends on the target: `calls`, `waits_for` or `triggered_by`.
    pub relation: String,
    /// The workflow that the file names.
    pub target: Name,
}
