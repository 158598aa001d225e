//! Record the settings that a task receives.

use serde::{Deserialize, Serialize};

use crate::state::State;
use crate::types::id::TaskId;
use crate::types::received::Received;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::task::TaskStatus;

/// Records which stored variables and environments the templates of a task have read. Proposed by
/// the planner, ahead of the decision or assignment that uses their values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordSettings {
    /// The task. Nothing happens unless it is ready or waits for a decision.
    pub task: TaskId,
    /// The settings. Each replaces what an earlier attempt received under its name.
    pub received: Received,
}

impl RecordSettings {
    pub(super) fn apply(self, state: &mut State) -> Result<Reply, Rejection> {
        let Self { task, received } = self;
        if matches!(state.task(task)?.status, TaskStatus::Ready | TaskStatus::Deciding) {
            state.task_mut(task).received.0.get_or_insert_default().replace(&received);
        }
        Ok(Reply::Done)
    }
}
