//! Wire type for queued tasks.

use quorate_model::{Name, RunId, State, TaskId};
use serde::{Deserialize, Serialize};

use crate::time::Time;

/// A task that is ready but not yet assigned to a worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueuedView {
    /// Run ID.
    pub run: RunId,
    /// Task ID.
    pub task: Name,
    /// Workflow name.
    pub workflow: Name,
    /// When the task became ready.
    pub queued_at: Time,
    /// What the task is waiting for, such as a free slot, a worker with matching labels, or a pool.
    pub waits_for: String,
    /// Whether the task cannot start without operator action.
    pub stuck: bool,
}

impl QueuedView {
    /// Builds the view from the stored state.
    pub fn of(state: &State, id: TaskId) -> Option<Self> {
        let spec = state.task_definition(id).ok()?;
        let obstacle = state.blocked_reason(id)?;
        Some(Self {
            run: id.run,
            task: spec.id.clone(),
            workflow: state.runs().get(&id.run)?.workflow.clone(),
            queued_at: Time(state.task(id).ok()?.ready?.at),
            waits_for: obstacle.to_string(),
            stuck: obstacle.needs_operator(),
        })
    }
}
