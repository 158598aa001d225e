//! Resume a schedule.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::apply::output::Output;
use crate::apply::schedule_switch;
use crate::format::Since;
use crate::state::State;
use crate::types::effect::Event;
use crate::types::id::UnixMs;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::schedule::ScheduleId;

/// Resumes a schedule. The catch-up policy applies to the times that passed during the pause. The
/// schedule stays inactive while its workflow is paused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResumeSchedule {
    /// Must exist.
    pub schedule: ScheduleId,
    /// If set, every unprocessed time except these starts a run, whatever the policy says.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub catch_up: Since<3, Option<BTreeSet<UnixMs>>>,
    /// If set, the unprocessed times before this one are skipped.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub from: Since<4, Option<UnixMs>>,
}

impl ResumeSchedule {
    /// Resumes a schedule under its own catch-up policy.
    #[must_use]
    pub fn new(schedule: ScheduleId) -> Self {
        Self { schedule, catch_up: Since(None), from: Since(None) }
    }

    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { schedule, catch_up, from } = self;
        if state.schedule(&schedule).is_none() {
            return Err(Rejection::NoSuchSchedule { schedule });
        }
        schedule_switch::check_on(state, &schedule.workflow)?;

        let now = state.now();
        state.change_schedule(&schedule, |found| {
            found.pause = None;
            found.resumes_from.0 = from.unwrap_or(*found.resumes_from).min(now);
            if let Some(except) = catch_up.0 {
                found.not_owed = Since(except);
                found.owed_until = Since(now);
            }
        });
        output.events.push(Event::Workflows);
        Ok(Reply::Done)
    }
}
