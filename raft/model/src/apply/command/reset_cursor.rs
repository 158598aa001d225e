//! Choose the position of a cursor.

use serde::{Deserialize, Serialize};

use crate::apply::output::Output;
use crate::state::State;
use crate::types::effect::Event;
use crate::types::id::{Json, Name, UnixMs};
use crate::types::namespace_error::NamespaceError;
use crate::types::progress::CursorReset;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;

/// Makes the next run of a task start at a position, for every set of parameters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResetCursor {
    /// Must exist.
    pub workflow: Name,
    /// Must have a cursor in the latest version, and must not be running.
    pub task: Name,
    /// Null for the beginning.
    pub value: Json,
}

impl ResetCursor {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { workflow, task, value } = self;
        let Some(latest) = state.latest_definition(&workflow) else {
            return Err(Rejection::NoSuchWorkflow { workflow });
        };
        let is_running = state.runs_of(workflow.as_str()).any(|(_, run)| {
            let position = state.definition(run.definition).position(task.as_str());
            position.and_then(|at| run.tasks.get(at)?.running_attempt()).is_some()
        });
        // Stored text: part of format 6, do not reword.
        let problem = if !latest.tasks.iter().any(|it| it.id == task && it.cursor.is_some()) {
            format!("{workflow} has no task {task} with a cursor")
        } else if is_running {
            format!("task {task} of {workflow} is running, and would undo the reset; wait for it")
        } else {
            let now = state.now();
            let progress = state.progress_mut(&workflow, &task);
            let earliest = progress.reset.as_ref().map_or(1, |it| it.at.0.saturating_add(1));
            progress.reset = Some(CursorReset { at: now.max(UnixMs(earliest)), value });
            (progress.marks, progress.is_trimmed) = (Vec::new(), false);
            output.events.push(Event::Workflows);
            return Ok(Reply::Done);
        };
        Err(NamespaceError::Invalid(problem).into())
    }
}
