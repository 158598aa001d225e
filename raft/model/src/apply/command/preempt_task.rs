//! Preempt a task for a more urgent one.

use serde::{Deserialize, Serialize};

use crate::apply::output::Output;
use crate::apply::preemption;
use crate::state::State;
use crate::types::id::{Attempt, TaskId};
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;

/// Stops a preemptible attempt to free capacity for a more urgent task. The task restarts when
/// capacity is available. Proposed by the planner. Does nothing if the run's priority has been
/// raised since.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreemptTask {
    /// The task.
    pub task: TaskId,
    /// Must be the running attempt.
    pub attempt: Attempt,
}

impl PreemptTask {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { task, attempt } = self;
        let found = state.task(task)?;
        if found.running_attempt().is_none_or(|running| running.attempt != attempt) {
            let current = found.attempts_begun;
            return Err(Rejection::StaleAttempt { task, attempt, current });
        }
        if state.preemptible.contains(&task) {
            preemption::preempt_attempt(state, output, task);
        }
        Ok(Reply::Done)
    }
}
