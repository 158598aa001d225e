//! Plans paced schedules, whose times stay undecided until the concurrency limit has room.

use super::{DueSchedule, Ticks};
use crate::types::id::{DurationMs, UnixMs};
use crate::types::schedule::ON_TIME_WITHIN;
use crate::types::workflow::{CatchUpMode, ScheduleDefinition};

impl DueSchedule {
    /// Whether the schedule has `paced: true`.
    #[must_use]
    pub fn is_paced(&self) -> bool {
        self.definition().is_some_and(|spec| spec.catch_up.pacing.is_some())
    }

    /// The time at which a new schedule begins, if only its latest past time can run. Recording the
    /// older ones as skipped could take millions of steps.
    pub(super) fn first_time(&self, ticks: &Ticks<'_>, now: UnixMs) -> Option<UnixMs> {
        let (catch_up, schedule) = (self.definition()?.catch_up, &self.schedule);
        let is_new = catch_up.is_from_start() && schedule.ticks.is_empty();
        if !is_new || catch_up.mode != CatchUpMode::Last {
            return None;
        }
        let owed = schedule.rested.filter(|rest| rest.from <= *schedule.owed_until);
        latest(ticks, owed.map_or(now, |rest| rest.from))
    }

    /// For a paced schedule, the time from which due times start runs.
    pub(super) fn paced_from(&self, spec: &ScheduleDefinition, now: UnixMs) -> Option<UnixMs> {
        let pacing = spec.catch_up.pacing.0?;
        if spec.catch_up.mode == CatchUpMode::All {
            return Some(UnixMs(0));
        }
        // The last time before `end` is out of date too, once the pattern has had another.
        let endless = ScheduleDefinition { end: None, ..spec.clone() };
        let newest = latest(&self.ticks_of(&endless).ok()?, now);
        let window = pacing.first_window.filter(|_| self.schedule.ticks.is_empty());
        newest.max(window.map(|it| UnixMs(now.0.saturating_sub(it.0.max(ON_TIME_WITHIN.0)))))
    }
}

fn latest(ticks: &Ticks<'_>, now: UnixMs) -> Option<UnixMs> {
    ticks.previous(now.after(DurationMs(1)))
}
