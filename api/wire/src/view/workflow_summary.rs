//! Wire types for the workflow list.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::workflow::{Definition, Workflow, WorkflowOrigin};
use quorate_model::{Name, Run, RunId};
use serde::{Deserialize, Serialize};

use super::intervention::PauseView;
use super::run::RunState;
use super::timeline::OverdueView;
use super::trigger::TriggerView;
use crate::time::Time;

/// A summary of a workflow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WorkflowSummary {
    /// Workflow name.
    pub name: Name,
    /// Latest version.
    pub version: u32,
    /// Description of the workflow.
    pub description: String,
    /// Labels, for filtering.
    pub labels: BTreeMap<Name, String>,
    /// Number of tasks.
    pub tasks: usize,
    /// Event triggers of the latest version.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub triggers: Vec<TriggerView>,
    /// Who paused the workflow, when and why. Its runs start no tasks until it is resumed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause: Option<PauseView>,
    /// Set while a date is overdue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overdue: Option<OverdueView>,
    /// When the latest version was created.
    pub updated_at: Time,
    /// Log index at which the latest version was created.
    pub index: u64,
    /// The newest runs, newest first. Present only in lists with `?recent_runs=N`. Includes
    /// sub-workflow runs. Runs of files that were not saved count toward `N`, but are left out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub recent_runs: Vec<RecentRun>,
    /// Its dates that need a repair. Present only in lists with `?dates=true`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dates: Option<super::OpenDates>,
    /// Names and codes in the scheduler that the workflow was imported from, without its tasks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<WorkflowOrigin>,
    /// The assets that its tasks update.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub outlets: BTreeSet<String>,
    /// The named project that has deployed it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project: Option<Name>,
    /// The path of its file when it was last applied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
}

/// The state and duration of one of a workflow's newest runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RecentRun {
    /// Run ID.
    pub id: RunId,
    /// State of the run.
    pub state: RunState,
    /// When the run was submitted.
    pub created_at: Time,
    /// Time from submission to finish, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duration_ms: Option<u64>,
}

impl RecentRun {
    /// Builds the view from the stored state.
    pub fn of(id: RunId, run: &Run) -> Self {
        let duration_ms = run.ended_at().map(|at| at.since(run.created.at).0);
        Self { id, state: RunState::from(run), created_at: Time(run.created.at), duration_ms }
    }
}

impl WorkflowSummary {
    /// Builds the view from the stored state.
    pub fn of(name: &Name, workflow: &Workflow, spec: &Definition) -> Self {
        let (number, version) = workflow.latest();
        Self {
            name: name.clone(),
            version: number,
            pause: workflow.pause.as_ref().map(PauseView::of),
            description: spec.description.clone(),
            labels: spec.labels.clone(),
            tasks: spec.tasks.len(),
            triggers: spec.triggers.iter().map(|one| TriggerView::of(one, workflow)).collect(),
            updated_at: Time(version.created_at),
            index: version.created_index.0,
            recent_runs: Vec::new(),
            overdue: None,
            dates: None,
            project: workflow.provenance.as_ref().and_then(|it| it.project.clone()),
            file: workflow.provenance.as_ref().and_then(|it| it.file.clone()),
            outlets: spec.tasks.iter().flat_map(|it| it.outlets.iter().cloned()).collect(),
            origin: spec.origin.as_deref().map(|origin| WorkflowOrigin {
                project: origin.project.clone(),
                name: origin.name.clone(),
                tasks: BTreeMap::new(),
                ..*origin
            }),
        }
    }
}
