//! Skip a task whose condition is false.

use serde::{Deserialize, Serialize};

use super::truncate_reason;
use crate::apply::output::Output;
use crate::apply::propagate;
use crate::state::State;
use crate::types::id::TaskId;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::task::TaskEnd;

/// Skips a task whose condition is false. Proposed by the planner.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SkipTask {
    /// Must wait for a decision.
    pub task: TaskId,
    /// A human-readable reason. Truncated to [`REASON_BYTES_MAX`](super::REASON_BYTES_MAX).
    pub because: String,
}

impl SkipTask {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { task, because } = self;
        state.deciding_task(task)?;

        state.dequeue(task);
        state.task_mut(task).note = Some(truncate_reason(because));
        propagate::end_task(state, output, task, TaskEnd::Skipped);
        Ok(Reply::Done)
    }
}
