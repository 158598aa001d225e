//! Pause a workflow.

use serde::{Deserialize, Serialize};

use super::truncate_reason;
use crate::apply::intervention;
use crate::apply::output::Output;
use crate::format::Feature;
use crate::state::State;
use crate::types::effect::Event;
use crate::types::id::{Name, RunId};
use crate::types::intervention::{Pause, PauseScope};
use crate::types::reason::ReasonCode;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::run::{Run, RunStatus};

/// Pauses a workflow. New runs are accepted, but no run starts tasks and no schedule starts runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PauseWorkflow {
    /// Must exist.
    pub workflow: Name,
    /// The self-reported name of the user; may be empty. Truncated to
    /// [`REASON_BYTES_MAX`](super::REASON_BYTES_MAX).
    pub by: String,
    /// The reason; may be empty. Truncated like `by`.
    pub reason: String,
}

impl PauseWorkflow {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { workflow, by, reason } = self;
        let (stamp, version) = (state.stamp(), state.cluster_version());
        let Some(found) = state.workflows.get_mut(&workflow) else {
            return Err(Rejection::NoSuchWorkflow { workflow });
        };
        if let Some(pause) = &mut found.pause {
            // `resume --restored` leaves a pause that a later entry has confirmed.
            if version.has(Feature::ConfirmedPauses) {
                pause.mark.index = stamp.index;
            }
            return Ok(Reply::Done);
        }

        let (by, reason) = (truncate_reason(by), truncate_reason(reason));
        let pause = Pause {
            scope: PauseScope::Workflow,
            by,
            reason,
            mark: stamp,
            reason_code: ReasonCode::default(),
        };
        found.pause = Some(pause.clone());
        state.sync_schedule_pauses(&workflow);
        output.events.push(Event::Workflows);
        // A `for_each` child run is paused through its parent.
        let is_open = |run: &Run| matches!(run.status, RunStatus::Queued | RunStatus::Running);
        let live = state.runs.iter().filter(|(_, run)| run.workflow == workflow && is_open(run));
        let unpaused = live.filter(|(_, run)| run.pause.is_none() && run.items().is_none());
        let unpaused = unpaused.map(|(&id, _)| id);
        for run in unpaused.collect::<Vec<RunId>>() {
            intervention::pause_run(state, output, run, pause.clone());
        }
        Ok(Reply::Done)
    }
}
