//! Links between a child run and its parent task.

use quorate_model::{Child, Name, Parent, RunId};
use serde::{Deserialize, Serialize};

use super::RunState;
use crate::time::Time;

/// A child run, started as an attempt of a sub-workflow or `for_each` task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ChildView {
    /// Attempt number, starting at 1.
    pub attempt: u32,
    /// ID of the child run.
    pub run: RunId,
    /// When the child run started.
    pub started_at: Time,
    /// Final state. Absent while the run is active, or if the task does not wait for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<RunState>,
    /// When the child run finished.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<Time>,
    /// The innermost task that made the child run fail.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<CauseView>,
}

/// A failed task in a child run, or in a run below that.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CauseView {
    /// ID of the task's run.
    pub run: RunId,
    /// ID of the task.
    pub task: Name,
}

impl ChildView {
    pub(super) fn of(child: &Child) -> Self {
        let &Child { attempt, run, begun, ended, .. } = child;
        Self {
            attempt: attempt.0,
            run,
            started_at: Time(begun.at),
            state: ended.map(|(end, _)| end.into()),
            ended_at: ended.map(|(_, mark)| Time(mark.at)),
            // The error is left out, because the caller may not be allowed to read that run.
            cause: child
                .cause
                .as_deref()
                .map(|it| CauseView { run: it.run, task: it.task.clone() }),
        }
    }
}

/// The task that started a child run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ParentView {
    /// ID of the parent run.
    pub run: RunId,
    /// ID of the parent task.
    pub task: Name,
    /// Attempt number of the parent task.
    pub attempt: u32,
    /// Whether the task waits for the child run. If so, the two are stopped and paused together.
    pub wait: bool,
}

impl ParentView {
    pub(super) fn of(parent: &Parent) -> Self {
        Self {
            run: parent.task.run,
            task: parent.name.clone(),
            attempt: parent.attempt.0,
            wait: parent.is_awaited,
        }
    }
}
