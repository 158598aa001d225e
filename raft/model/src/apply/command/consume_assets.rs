//! Start a run for the pending events of assets.

use serde::{Deserialize, Serialize};

use super::StartRun;
use crate::apply::output::Output;
use crate::apply::{alert, reason};
use crate::state::State;
use crate::types::effect::Event;
use crate::types::reason::Reason;
use crate::types::reply::Reply;
use crate::types::schedule::ScheduleId;

/// Takes events from a schedule's queue and starts their run. Proposed by the leader, which
/// evaluates the parameters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsumeAssets {
    /// The schedule.
    pub schedule: ScheduleId,
    /// The last event that an earlier run has taken. Nothing happens if that has changed, or if the
    /// schedule is no longer due.
    pub after: u64,
    /// The last event to take.
    pub through: u64,
    /// The run to start, or the reason why it cannot start.
    pub start: Result<Box<StartRun>, String>,
}

impl ConsumeAssets {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Reply {
        let Self { schedule, after, through, start } = self;
        let is_due = state.asset_queue(&schedule).is_some_and(|queue| {
            queue.consumed == after
                && (after + 1..=queue.last).contains(&through)
                && state.has_due_assets(&schedule, queue)
        });
        if !is_due {
            return Reply::Done;
        }
        // This entry consumes the events, whether or not the run starts.
        state.change_asset_queue(&schedule, |queue| queue.consume(through));
        output.events.push(Event::Workflows);
        let why = match start.map(|start| start.apply(state, output)) {
            Ok(Ok(_)) => return Reply::Done,
            Ok(Err(rejection)) => reason::of_rejection(&rejection),
            Err(why) => Reason::text(super::truncate_reason(why)),
        };
        alert::for_trigger(state, &schedule.workflow, schedule.name, &why);
        Reply::Done
    }
}
