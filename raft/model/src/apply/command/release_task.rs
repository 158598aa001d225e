//! Release a task whose condition is true.

use serde::{Deserialize, Serialize};

use super::{Rejection, Reply};
use crate::state::{Output, State};
use crate::workflow::Action;
use crate::{TaskId, settle};

/// Releases a task whose condition is true: it waits for a worker, or succeeds if it is a no-op.
/// Proposed by the planner. The condition is not evaluated again before a retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PassTask {
    /// Must be waiting for a decision, and not be a switch, approval, wait or child run.
    pub task: TaskId,
}

impl PassTask {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { task } = self;
        let said = state.deciding_task(task)?;
        if said.is_nested()
            || matches!(said.action, Action::Switch(_) | Action::Approval(_) | Action::Wait(_))
        {
            return Err(Rejection::NoSuchBranch { task });
        }

        state.unmark_ready(task);
        settle::pass(state, output, task);
        Ok(Reply::Done)
    }
}
