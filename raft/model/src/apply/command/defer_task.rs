//! Take a task out of the queue for a while.

use serde::{Deserialize, Serialize};

use super::truncate_reason;
use crate::apply::output::Output;
use crate::apply::{reschedule, wait};
use crate::state::State;
use crate::types::id::{DurationMs, TaskId};
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::task::TaskStatus;

/// Delays a ready task whose secrets the leader cannot read at the moment. The task begins no
/// attempt, so it uses no retry, and it leaves its slot to others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeferTask {
    /// Must be ready.
    pub task: TaskId,
    /// When the task is ready again.
    pub after: DurationMs,
    /// See [`Task::deferral`](crate::Task::deferral).
    pub reason: String,
}

impl DeferTask {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { task, after, reason } = self;
        let found = state.task(task)?;
        if found.status != TaskStatus::Ready {
            return Err(Rejection::NotReady { task, status: found.status.to_string() });
        }
        if state.is_held(task.run) || state.is_gated(task.run) {
            return Err(Rejection::RunPaused { run: task.run });
        }

        state.dequeue(task);
        let due = state.now().after(after.max(DurationMs(1)));
        let found = state.task_mut(task);
        found.deferral.0 = Some(truncate_reason(reason).into());
        if let Some(awaited) = &mut found.awaited {
            awaited.next_look = due;
            wait::resume(state, output, task);
        } else {
            reschedule::delay(state, output, task, after);
        }
        Ok(Reply::Done)
    }
}
