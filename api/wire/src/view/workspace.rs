//! Wire types for the working directory of a task.

use quorate_model::Name;
use quorate_model::workflow::{Definition, Input, Limits, WorkspaceSpec};
use serde::{Deserialize, Serialize};

/// How a worker prepares the working directory of a task. Includes the workflow's settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WorkspaceView {
    /// Folder in which the task starts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workdir: Option<String>,
    /// Requirements file for the task's Python virtual environment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requirements: Option<String>,
    /// Folders prepended to `PATH`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub path: Vec<String>,
    /// Artifacts copied from upstream tasks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub inputs: Vec<InputView>,
    /// User that the task runs as. Absent means the worker's user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Resource limits that the worker enforces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limits: Option<LimitsView>,
    /// Python modules that are imported before the task starts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub preload: Vec<String>,
}

/// The most that all processes of a task may use together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LimitsView {
    /// Memory and swap together, in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<u64>,
    /// CPU in thousandths of a core.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu_millis: Option<u32>,
    /// Number of processes and threads.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pids: Option<u32>,
}

/// Artifacts that a task takes from an upstream task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InputView {
    /// ID of the upstream task.
    pub task: Name,
    /// Pattern that selects artifacts. Absent means all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// Destination folder, relative to the working directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
}

impl WorkspaceView {
    pub(super) fn of(workspace: &WorkspaceSpec, workflow: &Definition) -> Self {
        let WorkspaceSpec { workdir, requirements, path, inputs, user, limits, preload, .. } =
            workspace.clone();
        let Limits { memory_bytes, cpu_millis, pids } = limits;
        let limits = (!limits.is_empty()).then_some(LimitsView { memory_bytes, cpu_millis, pids });
        let inputs = inputs.into_iter().filter_map(|Input { task, path, to }| {
            Some(InputView { task: workflow.tasks.get(task as usize)?.id.clone(), path, to })
        });
        Self {
            workdir,
            requirements,
            path,
            inputs: inputs.collect(),
            user,
            limits,
            preload: preload.0,
        }
    }
}
