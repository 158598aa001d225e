//! Resume a schedule.

use serde::{Deserialize, Serialize};

use crate::apply::output::Output;
use crate::apply::schedule_switch;
use crate::state::State;
use crate::types::effect::Event;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::schedule::ScheduleId;

/// Resumes a schedule. The catch-up policy applies to the times that passed during the pause. The
/// schedule stays inactive while its workflow is paused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResumeSchedule {
    /// Must exist.
    pub schedule: ScheduleId,
}

impl ResumeSchedule {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { schedule } = self;
        if state.schedule(&schedule).is_none() {
            return Err(Rejection::NoSuchSchedule { schedule });
        }
        schedule_switch::check_on(state, &schedule.workflow)?;

        state.change_schedule(&schedule, |found| found.pause = None);
        output.events.push(Event::Workflows);
        Ok(Reply::Done)
    }
}
