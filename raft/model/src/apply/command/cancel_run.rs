//! Cancel a run.

use serde::{Deserialize, Serialize};

use super::truncate_reason;
use crate::apply::output::Output;
use crate::apply::{intervention, propagate, teardown};
use crate::format::Since;
use crate::state::State;
use crate::types::effect::Event;
use crate::types::id::{DurationMs, RunId};
use crate::types::intervention::{Intervention, InterventionKind};
use crate::types::reason::Reason;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::run::RunStatus;

/// Cancels a run: no more tasks start, and running tasks are killed.
///
/// The run is stopping until all its processes have exited, and only then cancelled. Only a second
/// cancel stops its teardowns.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CancelRun {
    /// Must not have ended.
    pub run: RunId,
    /// The reason; may be empty. Truncated to [`REASON_BYTES_MAX`](super::REASON_BYTES_MAX).
    pub reason: String,
    /// The self-reported name of the user; may be empty. Truncated like `reason`.
    pub by: String,
    /// Overrides the worker's grace period for running tasks. Also applies to a run that is already
    /// stopping, but never extends the time that its tasks had.
    pub grace: Option<DurationMs>,
    /// Whether the caller has selected many runs at once. Such a cancel never stops teardowns.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub is_bulk: Since<6, bool>,
}

impl CancelRun {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { run, reason, by, grace, is_bulk } = self;
        let found = state.runs.get(&run).ok_or(Rejection::NoSuchRun { run })?;
        match found.status {
            RunStatus::Ended { .. } => return Err(Rejection::RunEnded { run }),
            RunStatus::Stopping(_) => {}
            RunStatus::Queued | RunStatus::Running | RunStatus::Ending { .. } => {
                let is_spared = teardown::survives_cancel(state, run)
                    && (*is_bulk || !found.has_been_cancelled());
                let (by, reason, stamp) =
                    (truncate_reason(by), truncate_reason(reason), state.stamp());
                let why = Reason::text(&reason);
                state.run_mut(run).note(Intervention {
                    act: InterventionKind::Cancel,
                    by,
                    reason,
                    mark: stamp,
                });
                if is_spared {
                    output.events.push(Event::Run(run));
                } else {
                    propagate::cancel_run(state, output, run, &why);
                }
            }
        }
        if let Some(grace) = grace {
            intervention::limit_grace_period(state, output, run, grace);
        }
        Ok(Reply::Done)
    }
}
