//! The effect of a changed schedule on the day of the change.
//!
//! A move from 22:00 to 06:00 at noon leaves that day without a run, and the opposite move gives it
//! two. The same holds for the hour, the week or the month of other schedules.

use quorate_expression::Zone;

use super::sequence::{Lane, Period, last_of};
use super::timetable::Timetable;
use super::{Dates, window_ranges};
use crate::types::id::{Name, UnixMs};
use crate::types::workflow::{Definition, ScheduleDefinition};

/// The newest dates among which the last one with a run is sought.
const RECENT_DATES_MAX: usize = 50;

/// A unit of the calendar: its window, the length of the name of its start, and its noun.
type Unit = (&'static str, usize, &'static str);

/// Longest first, so that a daily schedule which moves within an hour loses a day.
const UNITS: [Unit; 4] = [
    ("this_month", "2026-11".len(), "month"),
    ("this_week", "2026-11-20".len(), "week of"),
    ("same_day", "2026-11-20".len(), "day"),
    ("same_hour", "2026-11-20T09".len(), "hour"),
];

/// A time of a new version that had passed when the version was stored, in a day whose time under
/// the old version had not.
pub(super) struct Lost<'a> {
    pub(super) at: UnixMs,
    pub(super) lane: Lane<'a>,
    /// The first time of the new version.
    pub(super) next: UnixMs,
    /// Whether a still newer version gives that day a time again.
    pub(super) is_filled: bool,
    day: String,
}

/// The effect of a new version on a day, or on another unit of the calendar.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MovedDay {
    /// The unit and its name, such as `day 2026-11-20`.
    pub day: String,
    /// The time that the day lacks, or the time of its second run.
    pub at: UnixMs,
    /// The schedule that has this time.
    pub schedule: ScheduleDefinition,
    /// If the day gets a second run: the time of its first, and the schedule's time after `at`.
    pub doubled: Option<(UnixMs, Option<UnixMs>)>,
}

impl Lost<'_> {
    pub(super) fn is_in(&self, Lane { spec, by_params, is_alone }: Lane<'_>) -> bool {
        let own = self.lane.spec;
        own.name == spec.name
            || by_params && own.params == spec.params
            || is_alone && self.lane.is_alone
    }
}

/// Names the unit that holds a time, in the zone of its schedule. A run gets its day from that zone.
fn day_of((window, length, noun): Unit, (at, spec): (UnixMs, &ScheduleDefinition)) -> String {
    let timezone = spec.timezone.as_deref();
    let start = window_ranges(window, at, at, timezone).first().map_or(at, |range| range.start);
    let mut name = timezone.and_then(Zone::named).unwrap_or_default().date_time(start.0);
    name.truncate(length);
    format!("{noun} {name}")
}

/// Returns one lane for each kind of work that a period's schedules do. A schedule that starts in
/// the past decides its past times itself.
fn lanes<'a>(period: &Period<'a>) -> Vec<Lane<'a>> {
    let mut lanes: Vec<Lane<'a>> = Vec::new();
    for (spec, _) in period.schedules.iter().filter(|(it, _)| !it.catch_up.is_from_start()) {
        if lanes.iter().all(|known| known.spec.params != spec.params) {
            lanes.push(Lane { by_params: true, ..period.lane_of(spec) });
        }
    }
    lanes
}

pub(super) fn lost_times<'a>(periods: &[Period<'a>]) -> Vec<Lost<'a>> {
    let mut found: Vec<Lost<'a>> = Vec::new();
    for new in 1..periods.len() {
        for lane in lanes(&periods[new]) {
            let Some(lost) = lost_by(periods, new, lane) else { continue };
            if !found.iter().any(|known| known.day == lost.day && known.is_in(lane)) {
                found.push(lost);
            }
        }
    }
    found
}

fn lost_by<'a>(periods: &[Period<'a>], new: usize, lane: Lane<'a>) -> Option<Lost<'a>> {
    let (period, stored) = (&periods[new], periods[new].range.start);
    let (next, dropped) = (period.first(lane, stored)?, periods[new - 1].first(lane, stored)?);
    let passed = period.last(lane, stored).filter(|_| next.0 != dropped.0)?;
    let first = || periods[0].last(lane, periods[0].range.start);
    let previous = last_of(&periods[..new], lane, stored).or_else(first);
    if previous.is_some_and(|(at, _)| at >= passed.0) {
        return None;
    }
    let (unit, day) = UNITS.into_iter().find_map(|unit| {
        let day = day_of(unit, passed);
        let has_other = previous.into_iter().chain([next]).any(|it| day_of(unit, it) == day);
        (day_of(unit, dropped) == day && !has_other).then_some((unit, day))
    })?;
    let is_filled = periods[new + 1..].iter().any(|later| {
        let first = later.first(lane, later.range.start);
        first.is_some_and(|it| it.0 < later.range.end && day_of(unit, it) == day)
    });
    let lane = period.lane_of(passed.1);
    Some(Lost { at: passed.0, lane, next: next.0, is_filled, day })
}

impl Dates<'_> {
    /// Returns the days that would get no run or two if `definition` were stored at `now`.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    pub fn moved_days(
        &self,
        (workflow, definition): (&Name, &Definition),
        now: UnixMs,
    ) -> Result<Vec<MovedDay>, String> {
        let tables =
            self.read(|state| Timetable::before_and_after(state, workflow, definition, now));
        let Some((before, after)) = tables else { return Ok(Vec::new()) };
        let (before, after) = (before.as_stored(), after.as_stored());
        let is_known =
            |lost: &Lost<'_>| before.lost.iter().any(|it| it.at == lost.at && !it.is_filled);
        let mut found = Vec::new();
        for lost in after.lost.iter().filter(|lost| !lost.is_filled && !is_known(lost)) {
            if self.get(workflow, lost.at)?.runs.is_empty() {
                let (day, schedule) = (lost.day.clone(), lost.lane.spec.clone());
                found.push(MovedDay { day, at: lost.at, schedule, doubled: None });
            }
        }
        let [.., old, new] = &after.periods[..] else { return Ok(found) };
        let recent = self.with_runs(workflow, UnixMs(0)..new.range.start, RECENT_DATES_MAX)?;
        for lane in lanes(new) {
            let is_separate = definition.has_separate_schedules();
            let mut ran = recent.iter().filter(|date| {
                date.runs.iter().any(|run| {
                    let is_own = !is_separate || run.schedule.as_ref() == Some(&lane.spec.name);
                    run.since < date.at && run.counts() && is_own
                })
            });
            found.extend(ran.next().and_then(|date| doubled((old, new), lane, date.at)));
        }
        Ok(found)
    }
}

/// Returns the day that has run at `ran`, if the new version runs it again, although neither version
/// has two times in it.
fn doubled(
    (old, new): (&Period<'_>, &Period<'_>),
    lane: Lane<'_>,
    ran: UnixMs,
) -> Option<MovedDay> {
    let stored = new.range.start;
    let (next, dropped) = (new.first(lane, stored)?, old.first(lane, stored)?);
    let after = new.first(lane, UnixMs(next.0.0.saturating_add(1)));
    let others = [Some(dropped), new.last(lane, stored), after, old.last(lane, ran)];
    let day = UNITS.into_iter().find_map(|unit| {
        let day = day_of(unit, next);
        let is_alone = others.iter().flatten().all(|&it| day_of(unit, it) != day);
        (day_of(unit, (ran, dropped.1)) == day && is_alone).then_some(day)
    })?;
    let doubled = Some((ran, after.map(|(at, _)| at)));
    Some(MovedDay { day, at: next.0, schedule: next.1.clone(), doubled })
}
