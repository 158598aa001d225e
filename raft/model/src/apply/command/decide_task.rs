//! Apply a manual action to a task.

use serde::{Deserialize, Serialize};

use super::{Rejection, Reply, cut};
use crate::state::{Output, State};
use crate::{
    Decision, Json, OUTPUT_BYTES_MAX, Ruling, RunStatus, TaskEnd, TaskId, TaskStatus, Verdict,
    revival, settle,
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
    pub verdict: Verdict,
    /// Reject the action unless the task is held or waiting for approval. If another user acted
    /// first, this keeps the action from affecting a newer attempt.
    pub only_held: bool,
    /// The outputs for [`Verdict::Succeeded`]: a JSON object of at most [`OUTPUT_BYTES_MAX`] bytes.
    /// Unused for other actions.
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

        let mark = state.mark();
        let decision = Decision { verdict, by: cut(by), comment: cut(comment), mark };
        state.task_mut(task).decision = Some(decision);
        let has_failed = state.task(task)?.end().is_some();
        if has_failed && verdict == Verdict::Retry {
            revival::begin(state, output, task);
            return Ok(Reply::Done);
        }
        if has_failed {
            revival::undo(state, output, task);
        }
        let (end, outputs) = match verdict {
            Verdict::Retry => {
                settle::withdraw(state, output, task);
                settle::make_ready(state, output, task);
                return Ok(Reply::Done);
            }
            Verdict::Succeeded => (TaskEnd::Succeeded, outputs),
            Verdict::Failed => (TaskEnd::Failed, None),
            Verdict::Skipped => (TaskEnd::Skipped, None),
            Verdict::Killed => (TaskEnd::Cancelled, None),
        };
        settle::overrule(state, output, task, Ruling { end, outputs });
        Ok(Reply::Done)
    }
}

fn check(state: &State, task: TaskId, verdict: Verdict, only_held: bool) -> Result<(), Rejection> {
    let found = state.task(task)?;
    // Stored text: part of format 1, do not reword.
    let status = || found.status.to_string();
    if found.end().is_some() {
        let is_better = matches!(verdict, Verdict::Retry | Verdict::Succeeded | Verdict::Skipped);
        if is_better && !only_held && revival::is_possible(state, task) {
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
        TaskStatus::Asking { .. } => verdict != Verdict::Retry,
        TaskStatus::Retrying { .. } => verdict == Verdict::Retry || !only_held,
        TaskStatus::Waiting(_)
        | TaskStatus::Deciding
        | TaskStatus::Delayed { .. }
        | TaskStatus::Ready
        | TaskStatus::Running(_)
        | TaskStatus::Nested
        | TaskStatus::Awaiting
        | TaskStatus::Ended(_) => verdict != Verdict::Retry && !only_held,
    };
    if fits { Ok(()) } else { Err(Rejection::NotHeld { task, status: status() }) }
}
