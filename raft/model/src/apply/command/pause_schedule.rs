//! Pause a schedule.

use serde::{Deserialize, Serialize};

use super::truncate_reason;
use crate::apply::output::Output;
use crate::state::State;
use crate::types::effect::Event;
use crate::types::intervention::{Pause, PauseScope};
use crate::types::reason::Reason;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::schedule::ScheduleId;

/// Pauses a schedule so that it starts no runs. Its existing runs continue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PauseSchedule {
    /// Must exist.
    pub schedule: ScheduleId,
    /// The self-reported name of the user; may be empty. Truncated to
    /// [`REASON_BYTES_MAX`](super::REASON_BYTES_MAX).
    pub by: String,
    /// The reason; may be empty. Truncated like `by`.
    pub reason: String,
}

impl PauseSchedule {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { schedule, by, reason } = self;
        let stamp = state.stamp();
        if state.schedule(&schedule).is_none() {
            return Err(Rejection::NoSuchSchedule { schedule });
        }

        let reason = Reason::text(truncate_reason(reason));
        let pause = Pause {
            scope: PauseScope::Schedule,
            by: truncate_reason(by),
            reason: reason.stored_text(),
            reason_code: state.code_of(&reason),
            mark: stamp,
        };
        state.change_schedule(&schedule, |found| {
            found.pause.get_or_insert(pause);
        });
        output.events.push(Event::Workflows);
        Ok(Reply::Done)
    }
}
