//! Apply a manual action to a task.

use serde::{Deserialize, Serialize};

use super::truncate_reason;
use crate::apply::output::Output;
use crate::apply::{journal, propagate, reopen};
use crate::state::State;
use crate::types::id::{Json, TaskId};
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::run::RunStatus;
use crate::types::task::{
    Decision, ForcedResult, ManualAction, OUTPUT_BYTES_MAX, TaskEnd, TaskStatus,
};

/// Applies a user's action to a task: resolving a held task, answering an approval, retrying, or
/// forcing a result.
///
/// A running attempt is killed first, and the task ends once it has exited. If the attempt succeeds
/// before that, the success counts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DecideTask {
    /// Must be unfinished, in a run that is not stopping. A failed task of an active run may also
    /// be retried, marked as succeeded or skipped. An unfinished task can be retried only if it is
    /// held or waiting for a retry.
    pub task: TaskId,
    /// The action.
    pub verdict: ManualAction,
    /// Reject the action unless the task is held or waiting for approval. If another user acted
    /// first, this keeps the action from affecting a newer attempt.
    pub only_held: bool,
    /// The outputs for [`ManualAction::Succeeded`]: a JSON object of at most [`OUTPUT_BYTES_MAX`]
    /// bytes. Unused for other actions.
    pub outputs: Option<Json>,
    /// The self-reported name of the user; may be empty. Truncated to
    /// [`REASON_BYTES_MAX`](super::REASON_BYTES_MAX).
    pub by: String,
    /// The user's comment; may be empty. Truncated like `by`.
    pub comment: String,
}

impl DecideTask {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { task, verdict, only_held, outputs, by, comment } = self;
        check(state, task, verdict, only_held)?;
        let bytes = outputs.as_ref().map_or(0, |outputs| outputs.as_str().len());
        if bytes > OUTPUT_BYTES_MAX {
            let (bytes, bytes_max) = (bytes as u64, OUTPUT_BYTES_MAX as u64);
            return Err(Rejection::OutputsTooLarge { bytes, bytes_max });
        }

        let stamp = state.stamp();
        let decision = Decision {
            verdict,
            by: truncate_reason(by),
            comment: truncate_reason(comment),
            mark: stamp,
        };
        state.task_mut(task).decision = Some(decision);
        let found = state.task(task)?;
        let has_failed = found.end().is_some();
        if found.status == TaskStatus::Held || found.end() == Some(TaskEnd::Lost) {
            journal::release(state, task);
        }
        if has_failed && verdict == ManualAction::Retry {
            reopen::restart(state, output, task);
            return Ok(Reply::Done);
        }
        if has_failed {
            reopen::reset(state, output, task);
        }
        let (end, outputs) = match verdict {
            ManualAction::Retry => {
                propagate::withdraw(state, output, task);
                propagate::make_ready(state, output, task);
                return Ok(Reply::Done);
            }
            ManualAction::Succeeded => (TaskEnd::Succeeded, outputs),
            ManualAction::Failed => (TaskEnd::Failed, None),
            ManualAction::Skipped => (TaskEnd::Skipped, None),
            ManualAction::Killed => (TaskEnd::Cancelled, None),
        };
        propagate::force_result(state, output, task, ForcedResult { end, outputs });
        Ok(Reply::Done)
    }
}

fn check(
    state: &State,
    task: TaskId,
    verdict: ManualAction,
    only_held: bool,
) -> Result<(), Rejection> {
    let found = state.task(task)?;
    // Stored text: part of format 1, do not reword.
    let status = || found.status.to_string();
    if found.end().is_some() {
        let is_better = matches!(
            verdict,
            ManualAction::Retry | ManualAction::Succeeded | ManualAction::Skipped
        );
        if is_better && !only_held && reopen::is_possible(state, task) {
            return Ok(());
        }
        return Err(Rejection::TaskEnded { task, status: status() });
    }
    let run = state.runs.get(&task.run).map(|run| &run.status);
    if matches!(run, Some(RunStatus::Stopping(_))) {
        return Err(Rejection::RunStopping { run: task.run });
    }
    let fits = match found.status {
        TaskStatus::Held => true,
        TaskStatus::Asking { .. } => verdict != ManualAction::Retry,
        TaskStatus::Retrying { .. } => verdict == ManualAction::Retry || !only_held,
        TaskStatus::Waiting(_)
        | TaskStatus::Deciding
        | TaskStatus::Delayed { .. }
        | TaskStatus::Ready
        | TaskStatus::Running(_)
        | TaskStatus::Nested
        | TaskStatus::Awaiting
        | TaskStatus::Ended(_) => verdict != ManualAction::Retry && !only_held,
    };
    if fits { Ok(()) } else { Err(Rejection::NotHeld { task, status: status() }) }
}
