//! Release a task whose condition is true.

use serde::{Deserialize, Serialize};

use crate::apply::output::Output;
use crate::apply::propagate;
use crate::state::State;
use crate::types::id::TaskId;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::workflow::Action;

/// Releases a task whose condition is true: it waits for a worker, or succeeds if it is a no-op.
/// Proposed by the planner. The condition is not evaluated again before a retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleaseTask {
    /// Must be waiting for a decision, and not be a switch, approval, wait or child run.
    pub task: TaskId,
}

impl ReleaseTask {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { task } = self;
        let spec = state.deciding_task(task)?;
        if spec.is_nested()
            || matches!(spec.action, Action::Switch(_) | Action::Approval(_) | Action::Wait(_))
        {
            return Err(Rejection::NoSuchBranch { task });
        }

        state.dequeue(task);
        propagate::release_task(state, output, task);
        Ok(Reply::Done)
    }
}
