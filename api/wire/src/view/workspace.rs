//! Wire types for the working directory of a task.

use quorate_model::Name;
use quorate_model::workflow::{Definition, Input, WorkspaceSpec};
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
}

/// Artifacts that a task takes from an upstream task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InputView {
    /// ID of the upstream task.
    #[cfg_attr(feature = "schema", schemars(with = "crate::schema::Name"))]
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
        let WorkspaceSpec { workdir, requirements, path, inputs, user } = workspace.clone();
        let inputs = inputs.into_iter().filter_map(|Input { task, path, to }| {
            Some(InputView { task: workflow.tasks.get(task as usize)?.id.clone(), path, to })
        });
        Self { workdir, requirements, path, inputs: inputs.collect(), user }
    }
}
