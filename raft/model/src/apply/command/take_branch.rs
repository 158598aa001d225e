//! Take an arm of a switch.

use serde::{Deserialize, Serialize};

use crate::apply::output::Output;
use crate::apply::propagate;
use crate::state::State;
use crate::types::id::TaskId;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::task::TaskEnd;

/// Records the arm that a switch chose, and marks the switch as succeeded. Proposed by the planner,
/// which evaluates the conditions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TakeBranch {
    /// Must wait for a decision, and be a switch.
    pub task: TaskId,
    /// The first arm whose condition is true, or the number of arms if none is.
    pub arm: u32,
}

impl TakeBranch {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { task, arm } = self;
        let switch = state.deciding_task(task)?.action.switch();
        if switch.is_none_or(|switch| arm as usize > switch.arms.len()) {
            return Err(Rejection::NoSuchBranch { task });
        }

        state.dequeue(task);
        state.task_mut(task).branch = Some(arm);
        propagate::end_task(state, output, task, TaskEnd::Succeeded);
        Ok(Reply::Done)
    }
}
