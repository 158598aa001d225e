//! Fail a task that cannot be started.

use serde::{Deserialize, Serialize};

use super::truncate_reason;
use crate::apply::output::Output;
use crate::apply::propagate;
use crate::state::State;
use crate::types::id::TaskId;
use crate::types::reason::Reason;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::task::{TaskEnd, TaskStatus};

/// Fails a task whose template or condition cannot be evaluated. Proposed by the planner. The task
/// is not retried, because a retry would fail the same way.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailTask {
    /// Must be ready, or wait for a decision.
    pub task: TaskId,
    /// A human-readable reason. Truncated to [`REASON_BYTES_MAX`](super::REASON_BYTES_MAX).
    pub reason: String,
}

impl FailTask {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { task, reason } = self;
        let found = state.task(task)?;
        if !matches!(found.status, TaskStatus::Ready | TaskStatus::Deciding) {
            // Stored text: part of format 1, do not reword.
            return Err(Rejection::NotReady { task, status: found.status.to_string() });
        }
        if state.is_held(task.run) || state.is_gated(task.run) {
            return Err(Rejection::RunPaused { run: task.run });
        }

        state.dequeue(task);
        state.set_note(task, Some(&Reason::text(truncate_reason(reason))));
        propagate::end_task(state, output, task, TaskEnd::Failed);
        Ok(Reply::Done)
    }
}
