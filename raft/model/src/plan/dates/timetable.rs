//! The scheduled times of a workflow, across changes of its schedules.
//!
//! Each time comes from the version that was current then. If the schedules share their intervals,
//! that is the whole rule. Otherwise a backfill uses the newest schedules, so a day whose runs fit a
//! later version better has that version's times.

use std::cell::LazyCell;
use std::cmp::Reverse;
use std::ops::Range;

use super::sequence::{Period, ScheduledTime, Sequence, newest, overlap};
use super::sources::{self, followed};
use super::{Dates, eras, instant, moves, window_ranges};
use crate::format::Feature;
use crate::plan::ticks::{Move, Ticks};
use crate::state::State;
use crate::types::calendar::calendar;
use crate::types::id::{DurationMs, Name, UnixMs};
use crate::types::setting::Settings;
use crate::types::workflow::ScheduleDefinition;

/// The longest chain of triggers through which a workflow inherits scheduled times.
pub(super) const INHERITED_DEPTH_MAX: usize = 16;

#[derive(Clone, Debug)]
pub(in crate::plan) struct Timetable {
    /// The versions that changed the schedules, oldest first, each with its creation time.
    versions: Vec<(UnixMs, Vec<ScheduleDefinition>)>,
    calendars: Settings,
    /// The calendars of the times before their edits, oldest first.
    eras: Vec<(Range<UnixMs>, Settings)>,
    /// The number of versions at the start that never led to a run, such as one with a typing error.
    unused: usize,
    /// Whether `unused` was checked against the history.
    knows_use: bool,
    /// The versions from this time on keep the time of the day on which they move a schedule.
    keeps_since: UnixMs,
}

/// A set of schedules for a day: periods, each with the range in which it applies.
type Choice<'a> = Vec<(&'a Period<'a>, Range<UnixMs>)>;

impl Timetable {
    /// Returns the workflow whose schedules a workflow has, or follows through a trigger. One that has
    /// had another source before has times of its own.
    pub(super) fn owner<'s>(state: &'s State, workflow: &'s Name) -> Option<&'s Name> {
        let latest = |name: &Name| state.latest_definition(name);
        let next = |name: &&'s Name| followed(&latest(name)?.triggers);
        let chain = || std::iter::successors(Some(workflow), next).take(INHERITED_DEPTH_MAX);
        let is_scheduled = |name: &&Name| latest(name).is_some_and(|it| !it.schedules.is_empty());
        chain().find(is_scheduled)?;
        chain().find(|name| is_scheduled(name) || sources::changed_at(state, name).is_some())
    }

    /// Reads the schedules of all versions of a workflow.
    pub(in crate::plan) fn of(state: &State, owner: &Name) -> Self {
        Self::with_next(state, owner, None)
    }

    /// Has one version, which has always applied.
    pub(in crate::plan) fn of_schedules(all: Vec<ScheduleDefinition>, calendars: Settings) -> Self {
        Self {
            versions: vec![(UnixMs(0), all)],
            calendars,
            eras: Vec::new(),
            unused: 0,
            knows_use: false,
            keeps_since: UnixMs(0),
        }
    }

    fn with_next(
        state: &State,
        owner: &Name,
        next: Option<(UnixMs, &[ScheduleDefinition])>,
    ) -> Self {
        let mut all = sources::history(state, owner, 0);
        all.extend(next);
        all.dedup_by_key(|(_, schedules)| *schedules);
        let calendars = state.calendars_for(&owner.namespace(), all.iter().flat_map(|it| it.1));
        let is_shared =
            all.last().is_some_and(|(_, all)| all.iter().all(|it| *it.shares_intervals));
        let used = all.iter().flat_map(|it| it.1).filter_map(|spec| spec.calendar.as_ref());
        let begin = all.first().filter(|_| is_shared).map(|(at, _)| *at);
        let eras = begin.map(|begin| eras::of(&calendars, &used.collect(), begin));
        let versions = all.into_iter().map(|(at, schedules)| (at, schedules.to_vec())).collect();
        let keeps_since = state.deploys.since.unwrap_or(UnixMs(u64::MAX));
        Self {
            versions,
            calendars,
            eras: eras.unwrap_or_default(),
            unused: 0,
            knows_use: false,
            keeps_since,
        }
    }

    /// Leaves out the first versions if none of them has reached a scheduled time or had a run.
    /// `has_run` tells whether a run with an interval was created before a time.
    pub(super) fn without_unused(mut self, has_run: impl Fn(UnixMs) -> bool) -> Self {
        if self.is_shared() && self.versions.len() > 1 {
            let periods = self.periods();
            let is_unused =
                |it: &&Period<'_>| it.times(&it.range, 1).is_empty() && !has_run(it.range.end);
            let unused = periods[..periods.len() - 1].iter().take_while(is_unused).count();
            (self.unused, self.knows_use) = (unused, true);
        }
        self
    }

    /// Whether the past keeps its times, and each interval starts at the time before it.
    pub(super) fn is_shared(&self) -> bool {
        self.versions.last().is_some_and(|(_, all)| all.iter().all(|it| *it.shares_intervals))
    }

    pub(in crate::plan) fn has_changed(&self) -> bool {
        self.versions.len() > 1 || !self.eras.is_empty()
    }

    /// Returns a time at which the version was current that gives a scheduled time its place.
    pub(super) fn decided_at(&self, at: UnixMs) -> Option<UnixMs> {
        let first = self.versions.get(self.unused).filter(|_| self.is_shared())?.0;
        let time = self.sequence().times(&instant(at), 1, None).pop()?;
        Some(first.max(UnixMs(time.lost_before.unwrap_or(at).0.saturating_sub(1))))
    }

    pub(super) fn has_version(&self, schedules: &[ScheduleDefinition]) -> bool {
        self.versions.iter().any(|(_, known)| known == schedules)
    }

    /// Returns the start of the interval that ends at a time of the named schedule.
    pub(in crate::plan) fn since(&self, schedule: &Name, at: UnixMs) -> Option<UnixMs> {
        let sequence = self.sequence();
        Some(sequence.since(sequence.lane_named(schedule)?, at))
    }

    /// Returns the lost times of a schedule, also those that a later version has made up for.
    pub(in crate::plan) fn lost_times(&self, schedule: &Name) -> Vec<UnixMs> {
        let sequence = self.sequence();
        let Some(lane) = sequence.lane_named(schedule) else { return Vec::new() };
        sequence.lost.iter().filter(|lost| lost.is_in(lane)).map(|lost| lost.at).collect()
    }

    /// Returns up to `limit` times in `range`, newest first. Only lost times precede `begin`.
    /// `intervals` reads the data intervals of the dates in a day that have runs.
    pub(super) fn times(
        &self,
        (range, begin): (Range<UnixMs>, UnixMs),
        limit: usize,
        intervals: impl Fn(Range<UnixMs>) -> Result<Vec<Range<UnixMs>>, String>,
    ) -> Result<Vec<ScheduledTime>, String> {
        let (sequence, within) = (self.sequence(), range.start.max(begin)..range.end);
        let mut times = sequence.lost_times(&range, None);
        if self.is_shared() {
            times.extend(sequence.times(&within, limit, None));
        } else {
            times.extend(fitted_times(&sequence, within, limit, intervals)?);
        }
        Ok(newest(times, limit))
    }

    /// Returns the names of the schedules that have each of the `times`. The first schedule of those
    /// that share their intervals stands for all of them.
    pub(super) fn schedules_at(&self, times: impl Iterator<Item = UnixMs>) -> Vec<Vec<Name>> {
        let sequence = LazyCell::new(|| self.sequence());
        let names = |at: UnixMs| {
            let period = sequence.periods.iter().find(|period| at < period.range.end);
            let all = period.map_or(&[][..], |it| &it.schedules);
            let due = all.iter().filter(|(spec, ticks)| {
                spec.start.is_none_or(|start| start <= at)
                    && ticks.previous(instant(at).end) == Some(at)
            });
            let heads = due.map(|(spec, _)| spec.head(all.iter().map(|it| it.0)).name.clone());
            let lost = sequence.lost_times(&instant(at), None).into_iter();
            heads.chain(lost.map(|time| time.schedule)).collect()
        };
        times.map(names).collect()
    }

    pub(super) fn sequence(&self) -> Sequence<'_> {
        if self.is_shared() {
            eras::split(self.as_stored().beginning_with(self.unused), &self.eras)
        } else {
            self.as_stored()
        }
    }

    fn as_stored(&self) -> Sequence<'_> {
        Sequence::new(self.periods(), self.keeps_since)
    }

    fn periods(&self) -> Vec<Period<'_>> {
        // A time that is due when a version is stored belongs to the version before it.
        let starts = self.versions.iter().map(|(at, _)| at.after(DurationMs(1)));
        let ends = starts.clone().skip(1).chain([UnixMs(u64::MAX)]);
        let all =
            self.versions.iter().zip(starts.zip(ends)).map(|((_, schedules), (start, end))| {
                let schedules = schedules.iter().filter_map(|spec| {
                    let name = spec.calendar.as_ref();
                    let days = name.and_then(|name| calendar(&self.calendars, name.as_str()));
                    Some((spec, Ticks::of(spec, days).ok()?))
                });
                Period { range: start..end, schedules: schedules.collect() }
            });
        let mut periods: Vec<_> = all.collect();
        moves::keep_times(&mut periods, self.keeps_since, self.knows_use.then_some(self.unused));
        periods
    }

    /// Returns the day that a schedule of the newest version keeps from the version before it.
    pub(in crate::plan) fn moved(&self, schedule: &Name) -> Option<Move> {
        let newest = self.periods().pop()?.schedules;
        newest.into_iter().find(|(spec, _)| spec.name == *schedule)?.1.moved
    }
}

impl Dates<'_> {
    /// Returns the schedules that would not move at once if `next` were stored at `now`, each with
    /// the time that it keeps and its first new time.
    #[must_use]
    pub fn deferred_moves(
        &self,
        (workflow, next): (&Name, &[ScheduleDefinition]),
        now: UnixMs,
    ) -> Vec<(ScheduleDefinition, UnixMs, Option<UnixMs>)> {
        let table = self.read(|state| {
            let mut table = Timetable::with_next(state, workflow, Some((now, next)));
            if state.has(Feature::Deploys) {
                table.keeps_since = table.keeps_since.min(now);
            }
            Some(table)
        });
        let Some(table) = table else { return Vec::new() };
        let table = table.without_unused(|end| self.had_run(workflow, end));
        let newest = table.periods().pop().into_iter().flat_map(|it| it.schedules);
        let deferred = newest.filter_map(|(spec, ticks)| {
            let kept = ticks.moved.as_ref()?.kept;
            Some((spec.clone(), kept, ticks.next_included(kept.max(now))))
        });
        deferred.collect()
    }
}

/// Gives each day the times of the version that its runs fit best.
fn fitted_times(
    sequence: &Sequence<'_>,
    mut range: Range<UnixMs>,
    limit: usize,
    intervals: impl Fn(Range<UnixMs>) -> Result<Vec<Range<UnixMs>>, String>,
) -> Result<Vec<ScheduledTime>, String> {
    let (periods, mut found) = (&sequence.periods, Vec::new());
    let Some(newest) = periods.last() else { return Ok(found) };
    if periods.len() == 1 {
        return Ok(newest.times(&range, limit));
    }
    let zone = newest.schedules.first().and_then(|(spec, _)| spec.timezone.as_deref());
    while found.len() < limit {
        let next = periods.iter().flat_map(|it| it.times(&range, 1)).map(|it| it.at).max();
        let Some(at) = next else { break };
        let day = window_ranges("same_day", at, at, zone).pop().unwrap_or_else(|| instant(at));
        let mut choices = choices(periods, &day);
        if choices.len() > 1 {
            let intervals = intervals(day.clone())?;
            choices.sort_by_cached_key(|choice| Reverse(fit(choice, &intervals)));
        }
        for (period, part) in choices.first().into_iter().flatten() {
            let mut times = period.times(&overlap(part, &range), limit - found.len());
            let own = times.iter_mut().filter(|time| period.range.contains(&time.at));
            own.for_each(|time| sequence.link(period, time));
            found.extend(times);
        }
        range.end = day.start.min(at);
    }
    Ok(found)
}

/// Returns the schedules that may apply to a day, the most likely first.
fn choices<'a>(periods: &'a [Period<'a>], day: &Range<UnixMs>) -> Vec<Choice<'a>> {
    let newest_first = || periods.iter().rev();
    let parts = newest_first().map(|period| (period, overlap(&period.range, day)));
    let mut current: Choice<'a> = parts.filter(|(_, part)| !part.is_empty()).collect();
    if let Some((_, first)) = current.last_mut() {
        first.start = day.start;
    }
    let later = newest_first().filter(|period| period.range.start > day.start);
    // A version can backfill earlier times, but has no say after it was replaced.
    let later = later.map(|period| {
        let newer = current.iter().filter(|(other, _)| other.range.start >= period.range.end);
        newer.cloned().chain([(period, day.start..day.end.min(period.range.end))]).collect()
    });
    std::iter::once(current.clone()).filter(|it| !it.is_empty()).chain(later).collect()
}

/// Counts the dates whose data interval a choice explains, and those whose time it explains.
fn fit(choice: &Choice<'_>, intervals: &[Range<UnixMs>]) -> (usize, usize) {
    let matches = intervals.iter().filter_map(|interval| {
        let (period, _) = choice.iter().find(|(_, part)| part.contains(&interval.end))?;
        let since = period.times(&instant(interval.end), 1).pop()?.since;
        // The first interval after a change starts at a time of the schedule before it.
        Some(since == interval.start || period.range.contains(&interval.end))
    });
    matches.fold((0, 0), |(exact, all), is_exact| (exact + usize::from(is_exact), all + 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replaced_version_has_no_times_after_its_replacement() {
        let period = |(start, end)| Period { range: UnixMs(start)..UnixMs(end), schedules: vec![] };
        let periods = [(0, 110), (110, 120), (120, u64::MAX)].map(period);
        let all = choices(&periods, &(UnixMs(100)..UnixMs(200)));
        let parts = all[2].iter().map(|(it, part)| (it.range.start.0, part.start.0..part.end.0));
        assert_eq!(parts.collect::<Vec<_>>(), [(120, 120..200), (110, 100..120)]);
    }
}
