//! Request an approval.

use serde::{Deserialize, Serialize};

use super::truncate_reason;
use crate::apply::alert;
use crate::apply::output::Output;
use crate::state::State;
use crate::types::alert::AlertKind;
use crate::types::effect::Event;
use crate::types::id::TaskId;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::task::TaskStatus;
use crate::types::timer::Timer;
use crate::types::workflow::Action;

/// Makes an approval task wait for an answer. Proposed by the planner, which renders the message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestApproval {
    /// Must be an approval task that is waiting for a decision.
    pub task: TaskId,
    /// The message. Truncated to [`REASON_BYTES_MAX`](super::REASON_BYTES_MAX).
    pub question: String,
}

impl RequestApproval {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { task, question } = self;
        let Action::Approval(approval) = &state.deciding_task(task)?.action else {
            return Err(Rejection::NoSuchBranch { task });
        };
        let until = approval.timeout.map(|timeout| state.now().after(timeout));

        state.dequeue(task);
        if let Some(at) = until {
            state.set_timer(at, Timer::Answer(task));
        }
        alert::for_task(state, task, AlertKind::Approval, &question);
        let found = state.task_mut(task);
        found.status = TaskStatus::Asking { until };
        found.question = Some(truncate_reason(question));
        state.runs.note_question(task.run);
        output.events.push(Event::Task(task));
        Ok(Reply::Done)
    }
}
