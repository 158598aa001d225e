//! The effect of a changed schedule on the day of the change.
//!
//! A move from 22:00 to 06:00 at noon would leave that day without a run, and the opposite move would
//! give it two. Such a day therefore keeps its old time, and so does the week or the month of a weekly
//! or monthly schedule.
//!
//! Before format 6 a move applied at once. The days that it left out remain as [`Lost`] times.

use std::ops::Range;

use quorate_expression::Zone;

use super::sequence::{Lane, Period, last_of};
use super::{Dates, instant, window_ranges};
use crate::plan::ticks::{Move, Ticks};
use crate::types::date_record::RunRecord;
use crate::types::id::{DurationMs, Name, UnixMs};
use crate::types::workflow::{ScheduleDefinition, Timing};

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

pub(super) fn lost_times<'a>(periods: &[Period<'a>], since: UnixMs) -> Vec<Lost<'a>> {
    let mut found: Vec<Lost<'a>> = Vec::new();
    for new in (1..periods.len()).filter(|&new| periods[new].range.start <= since) {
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

/// Returns the unit that holds a time, in the zone of its schedule.
fn range_of((window, ..): Unit, (at, spec): (UnixMs, &ScheduleDefinition)) -> Range<UnixMs> {
    // A window comes as one range for each day, and may end before its unit does.
    let start_of = |at| {
        window_ranges(window, at, at, spec.timezone.as_deref()).first().map_or(at, |it| it.start)
    };
    let hours = match window {
        "this_month" => 32 * 24,
        "this_week" => 8 * 24,
        _ => 36,
    };
    start_of(at)..start_of(start_of(at).after(DurationMs(hours * 3_600_000)))
}

/// Returns the time of a schedule's own pattern in the unit that holds `at`, if it has exactly one.
/// A daily schedule may leave out days, but a weekly or monthly one must have the next unit too.
fn only_time(
    unit: Unit,
    (spec, ticks): &(&ScheduleDefinition, Ticks<'_>),
    at: UnixMs,
) -> Option<UnixMs> {
    let mut ticks = ticks.clone();
    ticks.moved = None;
    let only = |range: &Range<UnixMs>| {
        let first = ticks.next_included(UnixMs(range.start.0.saturating_sub(1)))?;
        (first < range.end && ticks.next_included(first).is_none_or(|it| it >= range.end))
            .then_some(first)
    };
    let range = range_of(unit, (at, spec));
    only(&range)
        .filter(|_| unit.0 == "same_day" || only(&range_of(unit, (range.end, spec))).is_some())
}

/// Gives each period from `since` on the times that its schedules keep from the period before it.
/// The period `first`, if given, also has the times before it, which a backfill may have run.
pub(super) fn keep_times(periods: &mut [Period<'_>], since: UnixMs, first: Option<usize>) {
    let mut stored = None;
    for new in 1..periods.len() {
        if first == Some(new - 1) {
            stored = Some((new - 1, std::mem::take(&mut periods[new - 1].range.start)));
        }
        for at in 0..periods[new].schedules.len() {
            let moved =
                (periods[new].range.start > since).then(|| move_of(periods, new, at)).flatten();
            periods[new].schedules[at].1.moved = moved;
        }
    }
    if let Some((first, start)) = stored {
        periods[first].range.start = start;
    }
}

impl Dates<'_> {
    /// Finds a day, week or month that a deleted workflow has run, and that would run again if the
    /// workflow were created with this schedule. Returns that unit's name and its end.
    ///
    /// # Errors
    ///
    /// If the history cannot be read.
    pub fn repeated_unit(
        &self,
        workflow: &Name,
        spec: &ScheduleDefinition,
        now: UnixMs,
    ) -> Result<Option<(String, UnixMs)>, String> {
        let past = UnixMs(now.0.saturating_sub(32 * 24 * 3_600_000))..now;
        let dates = self.with_runs(workflow, past, super::USED_DATES_MAX)?;
        let is_scheduled = |it: &RunRecord| it.schedule.as_ref().is_none_or(|it| *it == spec.name);
        let last = dates.iter().find(|it| it.since < it.at && it.runs.iter().any(is_scheduled));
        let Some((last, own)) = last.zip(Ticks::of(spec, None).ok().map(|it| (spec, it))) else {
            return Ok(None);
        };
        let Some(next) = own.1.next_included(now) else { return Ok(None) };
        Ok(UNITS[..3].iter().find_map(|&unit| {
            // A shorter interval means that the old schedule had several times in the unit.
            let (range, name) = (range_of(unit, (next, spec)), day_of(unit, (next, spec)));
            let has_run = range.contains(&last.at) && last.since < range.start;
            let is_whole = last.at.since(last.since).0 * 2 > range.end.since(range.start).0;
            only_time(unit, &own, next).filter(|_| has_run && is_whole).map(|_| (name, range.end))
        }))
    }
}

fn move_of(periods: &[Period<'_>], new: usize, at: usize) -> Option<Move> {
    let (period, stored) = (&periods[new], periods[new].range.start);
    let own = &period.schedules[at];
    let lane = Lane { by_params: true, ..period.lane_of(own.0) };
    let is_explicit = own.0.catch_up.is_from_start() || matches!(own.0.timing, Timing::At { .. });
    let ([old], 1, false) =
        (&periods[new - 1].lane(lane)[..], period.lane(lane).len(), is_explicit)
    else {
        return None;
    };
    let (last, next) = (last_of(&periods[..new], lane, stored), period.first(lane, stored)?);
    let dropped = periods[new - 1].first(lane, stored);
    UNITS[..3].iter().find_map(|&unit| {
        let ran = last.filter(|&last| day_of(unit, last) >= day_of(unit, next));
        if let Some(last) = ran {
            only_time(unit, old, last.0).and_then(|_| only_time(unit, own, next.0))?;
            // In a zone further west, the new schedule may be more than a day behind.
            let times = std::iter::successors(Some(next.0), |&at| own.1.next_included(at));
            let again =
                times.take_while(|&at| day_of(unit, (at, own.0)) <= day_of(unit, last)).last()?;
            return Some(Move { dropped: next.0..instant(again).end, kept: last.0 });
        }
        let (kept, day) = dropped.map(|it| (it.0, day_of(unit, it)))?;
        let is_open =
            last.is_none_or(|last| day_of(unit, last) != day) && day_of(unit, (kept, own.0)) == day;
        let passed = only_time(unit, old, kept).and_then(|_| only_time(unit, own, kept))?;
        (is_open && passed < stored).then(|| Move { dropped: instant(passed), kept })
    })
}
