//! Start a run because another run has finished.

use serde::{Deserialize, Serialize};

use super::{StartRun, refuse_event};
use crate::apply::output::Output;
use crate::apply::reason;
use crate::format::Since;
use crate::state::State;
use crate::types::id::{Name, RunId};
use crate::types::reason::Reason;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;

/// Fires a trigger for a finished run. Proposed by the leader, which evaluates the parameters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FireTrigger {
    /// The finished run. The trigger must be pending for it.
    pub of: RunId,
    /// The workflow that has the trigger.
    pub workflow: Name,
    /// The trigger name.
    pub trigger: Name,
    /// The run to start, or the reason it cannot start.
    pub start: Result<Box<StartRun>, String>,
    /// Whether the trigger's `when` condition is false. The event is then consumed without a run, a
    /// refusal or an alert, and `start` is ignored.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub is_filtered: Since<2, bool>,
}

impl FireTrigger {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { of, workflow, trigger, start, is_filtered } = self;
        if !state.due_triggers.remove(&(of, (workflow.clone(), trigger.clone()))) {
            return Err(Rejection::NotTriggered { workflow, run: of });
        }

        let (from, specs) = (workflow.namespace(), state.triggers(&workflow));
        if let Some(spec) = specs.iter().find(|spec| spec.name == trigger)
            && let Err(error) = state.check_trigger_grants(&from, spec)
        {
            let reason = reason::of_rejection(&error.into());
            refuse_event::record(state, output, (workflow, trigger), &reason, false);
            return Ok(Reply::Done);
        }
        if *is_filtered {
            return Ok(Reply::Done);
        }

        // This entry consumes the event, whether or not the run starts.
        let (reason, is_meant) = match start.map(|start| start.apply(state, output)) {
            Ok(Ok(_)) => return Ok(Reply::Done),
            Ok(Err(rejection)) => (reason::of_rejection(&rejection), rejection.is_intended()),
            Err(reason) => (Reason::text(reason), false),
        };
        refuse_event::record(state, output, (workflow, trigger), &reason, is_meant);
        Ok(Reply::Done)
    }
}
