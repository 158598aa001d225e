//! Skip a task whose condition is false.

use serde::{Deserialize, Serialize};

use super::truncate_reason;
use crate::apply::output::Output;
use crate::apply::propagate;
use crate::state::State;
use crate::types::id::TaskId;
use crate::types::reason::Reason;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::task::TaskEnd;

/// The most bytes of a false condition quoted in the reason. Part of format 3.
const CONDITION_SHOWN_MAX: usize = 200;

/// Skips a task whose condition is false. Proposed by the planner.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SkipTask {
    /// Must wait for a decision.
    pub task: TaskId,
    /// A human-readable reason. Truncated to [`REASON_BYTES_MAX`](super::REASON_BYTES_MAX).
    pub because: String,
}

impl SkipTask {
    /// Returns the reason for skipping a task with this condition.
    pub(crate) fn explain(when: &str) -> Reason {
        let shown = &when[..when.floor_char_boundary(CONDITION_SHOWN_MAX)];
        Reason::condition_false(&shown)
    }

    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { task, because } = self;
        // The command carries only the stored text, so the code comes from the definition.
        let reason = state.deciding_task(task)?.when.as_deref().map(Self::explain);
        let reason = reason.filter(|reason| reason.stored_text() == because);
        let reason = reason.unwrap_or_else(|| Reason::text(truncate_reason(because)));

        state.dequeue(task);
        state.set_note(task, Some(&reason));
        propagate::end_task(state, output, task, TaskEnd::Skipped);
        Ok(Reply::Done)
    }
}
