//! Record why an event started no run.

use serde::{Deserialize, Serialize};

use super::truncate_reason;
use crate::apply::alert;
use crate::apply::output::Output;
use crate::state::State;
use crate::types::effect::Event;
use crate::types::id::Name;
use crate::types::reason::Reason;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::trigger::{Refusal, TriggerName};

/// Records on a trigger why an event started no run, and raises an alert. Proposed by the node that
/// observed the event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefuseEvent {
    /// The workflow that has the trigger.
    pub workflow: Name,
    /// The trigger name. The command does nothing if the trigger no longer exists.
    pub trigger: Name,
    /// The reason. Truncated to [`REASON_BYTES_MAX`](super::REASON_BYTES_MAX).
    pub reason: String,
    /// Whether the refusal is intended, as when the workflow skips overlapping runs. If so, no
    /// alert is raised.
    pub is_meant: bool,
}

impl RefuseEvent {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { workflow, trigger, reason, is_meant } = self;
        record(state, output, (workflow, trigger), &Reason::text(reason), is_meant);
        Ok(Reply::Done)
    }
}

/// Records a refusal, unless the trigger has recently recorded the same one.
pub(super) fn record(
    state: &mut State,
    output: &mut Output,
    (workflow, trigger): TriggerName,
    why: &Reason,
    is_meant: bool,
) {
    let (reason, reason_code) = (truncate_reason(why.stored_text()), state.code_of(why));
    let stamp = state.stamp();
    let found = state.trigger(&workflow, &trigger);
    let Some(found) = found.filter(|found| !found.has_recent_refusal(&reason, stamp.at)) else {
        return;
    };
    found.refusal = Some(Refusal { reason, mark: stamp, reason_code });
    output.events.push(Event::Workflows);
    if !is_meant {
        alert::for_trigger(state, &workflow, trigger, why);
    }
}
