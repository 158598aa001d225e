//! Reads the times that a backfill selects.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use jiff::civil::DateTime;
use quorate_expression::Zone;
use quorate_model::plan::{DueSchedule, Ticks};
use quorate_model::workflow::Timing;
use quorate_model::{BACKFILL_TIMES_MAX, BackfillTime, UnixMs};
use quorate_wire::request::{BackfillTimes, CreateBackfillRequest};
use quorate_wire::time::{Span, Time, now};

use crate::resource::schedule::point;
use crate::server::body::invalid;
use crate::server::error::ApiError;

const DAY_MS: u64 = 24 * 3_600_000;

/// Returns the schedule from which a request selects its times. Its definition is not for runs.
pub(crate) fn selectable(found: &DueSchedule, request: &BackfillTimes) -> DueSchedule {
    let mut found = found.clone();
    if request.ignore_bounds {
        for schedule in &mut Arc::make_mut(&mut found.definition).schedules {
            schedule.end = None;
            schedule.start = match schedule.timing {
                // Intervals are counted from the start.
                Timing::Every { period } => {
                    schedule.start.and_then(|start| start.0.checked_rem(period.0)).map(UnixMs)
                }
                Timing::Cron { .. } | Timing::At { .. } => None,
            };
        }
    }
    found
}

/// Parses explicit times. A day stands for the times that `within` lists for it.
pub(crate) fn parse_times(
    (field, texts): (&str, &[String]),
    zone: &Zone,
    horizon: UnixMs,
    within: impl Fn(TimeRange, &str) -> Result<Vec<UnixMs>, ApiError>,
) -> Result<Vec<UnixMs>, ApiError> {
    check_count(field, texts)?;
    let mut named = BTreeSet::new();
    for text in texts {
        let from = point(field, text, zone.unix_ms(text))?;
        if from > horizon {
            let when = if field == "dates" { text.clone() } else { Time(from).to_string() };
            let why = format!("{when} is in the future; a backfill covers only past times");
            return Err(invalid(field, why));
        }
        let to = zone.end_unix_ms(text).map_or(from, UnixMs).min(horizon);
        named.extend(if to <= from { vec![from] } else { within(TimeRange { from, to }, text)? });
        at_most(named.len())?;
    }
    Ok(named.into_iter().collect())
}

fn check_count(field: &str, texts: &[String]) -> Result<(), ApiError> {
    if texts.len() > BACKFILL_TIMES_MAX {
        let why = format!("at most {BACKFILL_TIMES_MAX} scheduled times are allowed");
        return Err(invalid(field, why));
    }
    Ok(())
}

/// Returns the wall-clock time in a zone, in whole seconds.
fn wall_clock(at: UnixMs, zone: &Zone) -> Option<DateTime> {
    zone.date_time(at.0).get(.."2026-11-20T09:30:00".len())?.parse().ok()
}

/// Adds `count` intervals to a time. Whole days keep the time of day across clock changes.
fn add_intervals(from: UnixMs, count: i64, interval_ms: u64, zone: &Zone) -> Option<UnixMs> {
    if count == 0 || !interval_ms.is_multiple_of(DAY_MS) {
        let ms = count.checked_mul(i64::try_from(interval_ms).ok()?)?;
        return from.0.checked_add_signed(ms).map(UnixMs);
    }
    let mut wall = wall_clock(from, zone)?;
    // A day whose midnight was skipped starts at 01:00, but the other days do not.
    if zone.unix_ms(&wall.date().to_string()) == Some(from.0) {
        wall = wall.start_of_day();
    }
    let days = count.checked_mul(i64::try_from(interval_ms / DAY_MS).ok()?)?;
    let wall = wall.checked_add(jiff::Span::new().try_days(days).ok()?).ok()?;
    zone.unix_ms(&wall.to_string()).map(|ms| UnixMs(ms + from.0 % 1_000))
}

pub(crate) fn past(ticks: &Ticks<'_>, at: UnixMs) -> BackfillTime {
    BackfillTime { at, since: ticks.previous(at).unwrap_or(at) }
}

/// An inclusive time range.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TimeRange {
    pub(crate) from: UnixMs,
    pub(crate) to: UnixMs,
}

impl TimeRange {
    pub(crate) fn half_open(self) -> Range<UnixMs> {
        self.from..UnixMs(self.to.0.saturating_add(1))
    }

    pub(crate) fn read(
        body: &CreateBackfillRequest,
        zone: &Zone,
        horizon: UnixMs,
    ) -> Result<Self, ApiError> {
        let from = body
            .from
            .as_ref()
            .ok_or_else(|| invalid("from", "is required unless instants or failed_of is set"))?;
        let from = point("from", from, zone.unix_ms(from))?;
        let to = body.to.as_ref().map(|to| point("to", to, zone.end_unix_ms(to))).transpose()?;
        Ok(Self { from, to: to.map_or_else(now, |to| to.min(horizon)) })
    }

    /// Lists the times in this range at a fixed interval, counted from its start.
    pub(crate) fn every(self, interval: &str, zone: &Zone) -> Result<Vec<BackfillTime>, ApiError> {
        let Span(interval) = interval.parse().map_err(|error| invalid("every", error))?;
        if interval.0 < 1_000 {
            return Err(invalid("every", "must be at least 1s"));
        }
        let nth = |count| add_intervals(self.from, count, interval.0, zone);
        let instants = (0..).map_while(|count| {
            let at = nth(count).filter(|at| *at <= self.to)?;
            Some(BackfillTime { at, since: nth(count - 1).unwrap_or(at) })
        });
        let instants: Vec<_> = instants.take(BACKFILL_TIMES_MAX + 1).collect();
        at_most(instants.len())?;
        Ok(instants)
    }

    /// Lists the scheduled times in this range, except those that the calendar excludes.
    pub(crate) fn instants(self, ticks: &Ticks<'_>) -> Result<Vec<BackfillTime>, ApiError> {
        let next = |at: &UnixMs| ticks.next_included(*at).filter(|at| *at <= self.to);
        let instants = std::iter::successors(next(&UnixMs(self.from.0.saturating_sub(1))), next);
        let instants = instants.take(BACKFILL_TIMES_MAX + 1).map(|at| past(ticks, at));
        let instants: Vec<_> = instants.collect();
        at_most(instants.len())?;
        Ok(instants)
    }
}

/// Enforces the limit on scheduled times per backfill.
pub(crate) fn at_most(instants: usize) -> Result<(), ApiError> {
    if instants > BACKFILL_TIMES_MAX {
        let why = format!(
            "the selection has more than {BACKFILL_TIMES_MAX} scheduled times; split it into \
             several backfills"
        );
        return Err(invalid("to", why));
    }
    Ok(())
}
