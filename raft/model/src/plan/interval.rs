//! Finds the start of a run's data interval.

use super::Ticks;
use crate::state::State;
use crate::types::calendar::calendar;
use crate::types::id::UnixMs;
use crate::types::schedule::{Schedule, ScheduleId, SkipReason, TickEnd};
use crate::types::setting::Settings;
use crate::types::workflow::ScheduleDefinition;

/// Returns the scheduled time before `at`, in the first of `schedules` that fires at `at`.
#[must_use]
pub fn scheduled_interval_start<'a>(
    schedules: impl IntoIterator<Item = &'a ScheduleDefinition>,
    calendars: &Settings,
    at: UnixMs,
) -> Option<UnixMs> {
    schedules.into_iter().find_map(|spec| {
        let days = spec.calendar.as_ref().and_then(|name| calendar(calendars, name.as_str()));
        let ticks = Ticks::of(spec, days).ok()?;
        ticks.previous(at).filter(|_| ticks.has(at) && !ticks.is_excluded(at))
    })
}

/// Whether a skipped time still has an interval of its own, which a backfill can process.
pub(super) fn keeps_interval(why: &SkipReason) -> bool {
    !matches!(why, SkipReason::LeftOut { .. } | SkipReason::Replaced | SkipReason::MadeUpFor)
}

/// Returns where the last interval of a schedule ended, unless the schedule has been absent since.
/// A workflow's only schedule continues the one that it replaced, whatever that was called.
pub(super) fn last_interval_end(state: &State, id: &ScheduleId) -> Option<UnixMs> {
    let end_of = |schedule: &Schedule| {
        let last = schedule.ticks.iter().rfind(|tick| match &tick.end {
            TickEnd::Fired { .. } => true,
            TickEnd::Passed(why) => keeps_interval(why),
        });
        // A reset cuts a range of skipped times at a moment that ends no interval.
        last.map(|tick| tick.last).filter(|&end| state.resets.iter().all(|reset| reset.to != end))
    };
    let workflow = state.workflows.get(&id.workflow)?;
    let own = end_of(workflow.schedules.get(&id.name)?);
    let is_successor = own.is_none() && workflow.schedules.len() == 1;
    let removed = state.removed_schedules.get(&id.workflow).filter(|_| is_successor);
    let end = own.or_else(|| removed?.iter().filter_map(|old| end_of(&old.schedule)).max())?;
    let mut newer =
        state.version_outlines(&id.workflow).take_while(|one| one.version.created_at >= end);
    let is_continuous = newer
        .all(|version| version.schedules.iter().any(|spec| is_successor || spec.name == id.name));
    is_continuous.then_some(end)
}
