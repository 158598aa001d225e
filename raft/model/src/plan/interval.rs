//! Finds the start of a run's data interval.

use super::dates::Timetable;
use super::ticks::Move;
use super::{Dates, DueSchedule, Ticks};
use crate::state::State;
use crate::types::calendar::calendar;
use crate::types::id::UnixMs;
use crate::types::schedule::{Schedule, ScheduleId, SkipReason, TickEnd};
use crate::types::setting::Settings;
use crate::types::workflow::ScheduleDefinition;

/// Returns the scheduled time before `at`, in the first of `schedules` that fires at `at` and those
/// that share their intervals with it.
#[must_use]
pub fn scheduled_interval_start<'a>(
    schedules: impl IntoIterator<Item = &'a ScheduleDefinition>,
    calendars: &Settings,
    at: UnixMs,
) -> Option<UnixMs> {
    let all: Vec<_> = schedules.into_iter().collect();
    all.iter().find_map(|spec| {
        let days = spec.calendar.as_ref().and_then(|name| calendar(calendars, name.as_str()));
        let ticks = Ticks::of(spec, days).ok().filter(|it| it.has(at) && !it.is_excluded(at))?;
        if !*spec.shares_intervals {
            return ticks.previous(at);
        }
        let all = all.iter().copied().cloned().collect();
        let since = Timetable::of_schedules(all, calendars.clone()).since(&spec.name, at);
        since.filter(|&since| since < at)
    })
}

/// The facts about changed schedules that a [`DueSchedule`] needs for its next interval.
#[derive(Clone, Debug, Default)]
pub struct ScheduleChange {
    /// Set if the schedules may have changed since the last interval ended.
    timetable: Option<Timetable>,
    /// The times that a change has lost, and that have a run.
    mended: Vec<UnixMs>,
    pub(super) moved: Option<Move>,
}

impl ScheduleChange {
    pub(super) fn since(state: &State, id: &ScheduleId, interval_end: Option<UnixMs>) -> Self {
        let stored = state.workflows.get(&id.workflow).filter(|it| it.versions.len() > 1);
        let recent = stored.filter(|it| Some(it.latest().1.created_at) >= interval_end);
        let timetable = recent.map(|_| Timetable::of(state, &id.workflow));
        let timetable = timetable.filter(Timetable::has_changed);
        let moved = timetable.as_ref().and_then(|it| it.moved(&id.name));
        Self { timetable, mended: Vec::new(), moved }
    }
}

impl DueSchedule {
    /// Whether the next interval depends on the history, because the schedules have changed.
    #[must_use]
    pub fn follows_change(&self) -> bool {
        self.change.timetable.is_some()
    }

    /// Makes this copy begin its next interval after a lost time that a user has run since.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    pub fn follow_change(&mut self, dates: &Dates<'_>) -> Result<(), String> {
        let (workflow, name) = (&self.id.workflow, &self.id.name);
        self.change.timetable = dates.timetable(workflow);
        self.change.moved = self.change.timetable.as_ref().and_then(|it| it.moved(name));
        // The timetable depends on the history too, but cannot report that a read has failed.
        dates.get(workflow, self.schedule.cursor)?;
        for at in self.change.timetable.iter().flat_map(|it| it.lost_times(name)) {
            let runs = dates.get(workflow, at)?.runs;
            self.change
                .mended
                .extend(runs.iter().any(|run| run.counts() && run.since < at).then_some(at));
        }
        Ok(())
    }

    /// Returns the start of the interval of `at`. The schedule's own last one ended at `last`.
    pub(super) fn interval_start(
        &self,
        (spec, ticks): (&ScheduleDefinition, &Ticks<'_>),
        at: UnixMs,
        last: Option<UnixMs>,
    ) -> UnixMs {
        let since = match &self.change.timetable {
            _ if !*spec.shares_intervals => last.or_else(|| ticks.previous(at)),
            Some(timetable) => timetable.since(&spec.name, at),
            None => {
                let all = self.definition.schedules.clone();
                Timetable::of_schedules(all, self.calendars.clone()).since(&spec.name, at)
            }
        };
        // A calendar may exclude a day after it has run.
        let ends = since.into_iter().chain(last).chain(self.change.mended.iter().copied());
        ends.filter(|&end| end < at).max().unwrap_or(at)
    }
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
