//! Complete a task with the outputs of its child run.

use serde::{Deserialize, Serialize};

use crate::apply::child;
use crate::apply::output::Output;
use crate::state::State;
use crate::types::id::{Json, TaskId};
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;

/// Completes a task whose child run succeeded. Proposed by the planner, which evaluates the run's
/// outputs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TakeOutputs {
    /// Must be waiting for the outputs of its child run.
    pub task: TaskId,
    /// A JSON object. The task fails if it is larger than
    /// [`OUTPUT_BYTES_MAX`](crate::OUTPUT_BYTES_MAX).
    pub outputs: Json,
}

impl TakeOutputs {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { task, outputs } = self;
        let found = state.task(task)?;
        if found.child().is_none_or(|child| child.ended.is_none()) {
            // Stored text: part of format 1, do not reword.
            return Err(Rejection::NotDeciding { task, status: found.status.to_string() });
        }

        child::take_outputs(state, output, task, outputs);
        Ok(Reply::Done)
    }
}
