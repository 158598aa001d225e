//! The scheduled times of a workflow, across changes of its schedules.
//!
//! A day normally has the times of the versions that were current on it. A backfill uses the newest
//! schedules instead, so a day whose runs fit a later version better has that version's times.

use std::cell::LazyCell;
use std::cmp::Reverse;
use std::ops::Range;

use super::{instant, window_ranges};
use crate::plan::ticks::Ticks;
use crate::state::State;
use crate::types::calendar::calendar;
use crate::types::id::{Name, UnixMs};
use crate::types::setting::Settings;
use crate::types::workflow::{Definition, EventSource, ExpectedResult, ScheduleDefinition};

/// The longest chain of triggers through which a workflow inherits scheduled times.
const INHERITED_DEPTH_MAX: usize = 16;

pub(super) struct Timetable {
    /// The versions that changed the schedules, oldest first, each with its creation time.
    versions: Vec<(UnixMs, Vec<ScheduleDefinition>)>,
    calendars: Settings,
}

pub(super) struct ScheduledTime {
    pub(super) at: UnixMs,
    pub(super) since: UnixMs,
    pub(super) schedule: Name,
}

/// A period in which the schedules did not change.
struct Period<'a> {
    range: Range<UnixMs>,
    schedules: Vec<(&'a ScheduleDefinition, Ticks<'a>)>,
}

/// A set of schedules for a day: periods, each with the range in which it applies.
type Choice<'a> = Vec<(&'a Period<'a>, Range<UnixMs>)>;

impl Timetable {
    /// Returns `None` if the workflow has no schedule, and does not follow one through a trigger.
    pub(super) fn of(state: &State, workflow: &Name) -> Option<Self> {
        let latest = |name: &Name| {
            Some(state.definition(state.workflows().get(name)?.latest().1.definition))
        };
        let chain = std::iter::successors(Some(workflow), |name| followed(latest(name)?));
        let is_scheduled = |name: &&Name| latest(name).is_some_and(|it| !it.schedules.is_empty());
        let owner = chain.take(INHERITED_DEPTH_MAX).find(is_scheduled)?;
        // A version without schedules leaves a gap in the data, as a pause does.
        let scheduled = state.version_outlines(owner).filter(|it| !it.schedules.is_empty());
        let mut all: Vec<_> = scheduled.map(|it| (it.version.created_at, it.schedules)).collect();
        all.reverse();
        all.dedup_by_key(|(_, schedules)| *schedules);
        let calendars = state.calendars_for(&owner.namespace(), all.iter().flat_map(|it| it.1));
        let versions = all.into_iter().map(|(at, schedules)| (at, schedules.to_vec())).collect();
        Some(Self { versions, calendars })
    }

    /// Returns up to `limit` times, newest first. `intervals` reads the data intervals of the dates
    /// in a day that have runs.
    pub(super) fn times(
        &self,
        mut range: Range<UnixMs>,
        limit: usize,
        intervals: impl Fn(Range<UnixMs>) -> Result<Vec<Range<UnixMs>>, String>,
    ) -> Result<Vec<ScheduledTime>, String> {
        let (periods, mut found) = (self.periods(), Vec::new());
        let Some(newest) = periods.last() else { return Ok(found) };
        if periods.len() == 1 {
            return Ok(newest.times(&range, limit));
        }
        let zone = newest.schedules.first().and_then(|(spec, _)| spec.timezone.as_deref());
        while found.len() < limit {
            let next = periods.iter().flat_map(|it| it.times(&range, 1)).map(|it| it.at).max();
            let Some(at) = next else { break };
            let day = window_ranges("same_day", at, at, zone).pop().unwrap_or_else(|| instant(at));
            let mut choices = choices(&periods, &day);
            if choices.len() > 1 {
                let intervals = intervals(day.clone())?;
                choices.sort_by_cached_key(|choice| Reverse(fit(choice, &intervals)));
            }
            for (period, part) in choices.first().into_iter().flatten() {
                found.extend(period.times(&overlap(part, &range), limit - found.len()));
            }
            range.end = day.start.min(at);
        }
        Ok(found)
    }

    /// Returns the names of the schedules that have each of the `times`.
    pub(super) fn schedules_at(&self, times: impl Iterator<Item = UnixMs>) -> Vec<Vec<Name>> {
        let periods = LazyCell::new(|| self.periods());
        let names = |at: UnixMs| {
            let period = periods.iter().find(|period| at < period.range.end);
            let due = period.into_iter().flat_map(|it| &it.schedules).filter(|(spec, ticks)| {
                spec.start.is_none_or(|start| start <= at)
                    && ticks.previous(instant(at).end) == Some(at)
            });
            due.map(|(spec, _)| spec.name.clone()).collect()
        };
        times.map(names).collect()
    }

    fn periods(&self) -> Vec<Period<'_>> {
        let ends = self.versions.iter().skip(1).map(|(at, _)| *at).chain([UnixMs(u64::MAX)]);
        let all = self.versions.iter().zip(ends).map(|((start, schedules), end)| {
            let schedules = schedules.iter().filter_map(|spec| {
                let name = spec.calendar.as_ref();
                let days = name.and_then(|name| calendar(&self.calendars, name.as_str()));
                Some((spec, Ticks::of(spec, days).ok()?))
            });
            Period { range: *start..end, schedules: schedules.collect() }
        });
        all.collect()
    }
}

/// Returns the workflow whose every date starts a run of this one.
fn followed(definition: &Definition) -> Option<&Name> {
    let [trigger] = &definition.triggers[..] else { return None };
    let EventSource::Runs { workflow, wanted } = &trigger.source else { return None };
    (trigger.when.is_none() && *wanted != ExpectedResult::Failed).then_some(workflow)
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

fn overlap(one: &Range<UnixMs>, other: &Range<UnixMs>) -> Range<UnixMs> {
    one.start.max(other.start)..one.end.min(other.end)
}

impl Period<'_> {
    /// Returns up to `limit` times of these schedules, newest first, even outside the period.
    fn times(&self, range: &Range<UnixMs>, limit: usize) -> Vec<ScheduledTime> {
        let mut found = Vec::new();
        for (spec, ticks) in &self.schedules {
            let start = range.start.max(spec.start.unwrap_or_default());
            let mut next = ticks.previous(range.end);
            let times = std::iter::from_fn(|| {
                let at = next.filter(|&at| at >= start)?;
                next = ticks.previous(at);
                Some(ScheduledTime { at, since: next.unwrap_or(at), schedule: spec.name.clone() })
            });
            found.extend(times.take(limit));
        }
        found.sort_by_key(|time| Reverse(time.at));
        found.dedup_by_key(|time| time.at);
        found.truncate(limit);
        found
    }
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
