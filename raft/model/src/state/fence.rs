//! Ties a request to the attempt that sent it.

use serde::{Deserialize, Serialize};

use crate::state::State;
use crate::types::id::{Attempt, FencingToken, TaskId};
use crate::types::rejection::Rejection;

/// Identifies one assignment of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fence {
    /// The task.
    pub task: TaskId,
    /// The attempt number.
    pub attempt: Attempt,
    /// The fencing token of the assignment.
    pub token: FencingToken,
}

impl State {
    /// Checks that an attempt is running. One that is being stopped may still clean up.
    ///
    /// # Errors
    ///
    /// [`Rejection::StaleAttempt`], also if the run is no longer live.
    pub fn check_fence(&self, Fence { task, attempt, token }: Fence) -> Result<(), Rejection> {
        let found = self.task(task).ok();
        let running = found.and_then(crate::types::task::Task::running_attempt);
        if running.is_some_and(|running| running.token == token && !running.is_orphaned()) {
            return Ok(());
        }
        let current = found.map_or(attempt, |found| found.attempts_begun);
        Err(Rejection::StaleAttempt { task, attempt, current })
    }

    /// Whether a task, or the `for_each` task of an item, has `api_access`.
    #[must_use]
    pub fn has_api_access(&self, task: TaskId) -> bool {
        let spec = self.task_project(task).and_then(|project| self.task_definition(project.owner));
        spec.is_ok_and(|spec| *spec.api_access)
    }
}
