//! Pause a run.

use serde::{Deserialize, Serialize};

use super::truncate_reason;
use crate::apply::intervention;
use crate::apply::output::Output;
use crate::state::State;
use crate::types::id::RunId;
use crate::types::intervention::{Intervention, InterventionKind, Pause, PauseScope};
use crate::types::reason::ReasonCode;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::run::RunStatus;

/// Pauses a run. Running tasks finish and their results count. Due retries wait, and the run's
/// timeout is suspended.
///
/// A run that was paused with its workflow becomes paused in its own right too.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PauseRun {
    /// Must not be finished or stopping.
    pub run: RunId,
    /// The self-reported name of the user; may be empty. Truncated to
    /// [`REASON_BYTES_MAX`](super::REASON_BYTES_MAX).
    pub by: String,
    /// The reason; may be empty. Truncated like `by`.
    pub reason: String,
}

impl PauseRun {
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
        if found.pause.as_ref().is_some_and(|pause| pause.scope == PauseScope::Run) {
            return Ok(Reply::Done);
        }

        let (by, reason, stamp) = (truncate_reason(by), truncate_reason(reason), state.stamp());
        let pause = Pause {
            scope: PauseScope::Run,
            by: by.clone(),
            reason: reason.clone(),
            mark: stamp,
            reason_code: ReasonCode::default(),
        };
        intervention::pause_run(state, output, run, pause);
        state.run_mut(run).note(Intervention {
            act: InterventionKind::Pause,
            by,
            reason,
            mark: stamp,
        });
        Ok(Reply::Done)
    }
}
