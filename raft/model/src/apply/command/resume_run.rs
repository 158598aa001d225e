//! Resume a run.

use serde::{Deserialize, Serialize};

use super::truncate_reason;
use crate::apply::intervention;
use crate::apply::output::Output;
use crate::state::State;
use crate::types::id::RunId;
use crate::types::intervention::{Intervention, InterventionKind};
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::run::RunStatus;

/// Resumes a paused run. If it was paused with its workflow, the workflow stays paused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResumeRun {
    /// Must not be finished or stopping.
    pub run: RunId,
    /// The self-reported name of the user; may be empty. Truncated to
    /// [`REASON_BYTES_MAX`](super::REASON_BYTES_MAX).
    pub by: String,
    /// The reason; may be empty. Truncated like `by`.
    pub reason: String,
}

impl ResumeRun {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { run, by, reason } = self;
        let found = state.runs.get(&run).ok_or(Rejection::NoSuchRun { run })?;
        match found.status {
            RunStatus::Ended { .. } => return Err(Rejection::RunEnded { run }),
            RunStatus::Stopping(_) | RunStatus::Ending { .. } => {
                return Err(Rejection::RunStopping { run });
            }
            RunStatus::Queued | RunStatus::Running => {}
        }
        if found.pause.is_none() {
            return Ok(Reply::Done);
        }

        let (by, reason, stamp) = (truncate_reason(by), truncate_reason(reason), state.stamp());
        state.run_mut(run).note(Intervention {
            act: InterventionKind::Resume,
            by,
            reason,
            mark: stamp,
        });
        intervention::resume_run(state, output, run);
        Ok(Reply::Done)
    }
}
