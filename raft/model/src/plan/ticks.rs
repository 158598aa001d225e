//! Computes the scheduled times of a schedule.
//!
//! A *regular* time comes directly from the cron pattern, interval or list. A calendar can
//! *exclude* its day, and can then *shift* the time to the next or previous included day.

use std::ops::Range;

use quorate_expression::{
    ClockChange, Cron, DaySet, Dialect, Repeated, Window, WorkingDays, ZONE_DEFAULT, Zone,
};

use crate::types::calendar::{Calendar, Shift};
use crate::types::id::{DurationMs, Name, UnixMs};
use crate::types::workflow::{RepeatedTime, ScheduleDefinition, SkippedTime, Timing};

/// The furthest a time is shifted from an excluded day: a month, plus a day for clock changes.
const SHIFT_MAX: DurationMs = DurationMs(32 * 24 * 3_600_000);

/// The most regular times examined to find a shifted one: every minute of two days. Further
/// excluded days only repeat the same times of day.
const CANDIDATES_MAX: usize = 2_880;

/// The step for skipping a fully excluded month.
const MONTH: DurationMs = DurationMs(30 * 24 * 3_600_000);

/// The search horizon, ten years. A schedule that is excluded for longer never fires.
const HORIZON: DurationMs = DurationMs(3_660 * 24 * 3_600_000);

/// The most consecutive excluded days to search backwards: ten years.
const EXCLUDED_DAYS_MAX: usize = 3_660;

/// The scheduled times of a schedule.
#[derive(Clone, Debug)]
pub struct Ticks<'a> {
    schedule: &'a ScheduleDefinition,
    zone: Zone,
    /// Set for a cron schedule.
    clock: Option<(Cron, ClockChange)>,
    /// Set if the schedule uses a calendar.
    days: Option<(WorkingDays, Shift)>,
    /// Set if the schedule has replaced another one in the middle of a day.
    pub(super) moved: Option<Move>,
}

/// The day on which a schedule has moved, and which keeps the time of the schedule before it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Move {
    /// Holds the times that the new schedule has on that day.
    pub(super) dropped: Range<UnixMs>,
    pub(super) kept: UnixMs,
}

impl<'a> Ticks<'a> {
    /// Parses a schedule and its calendar. Without a calendar, no day is excluded.
    ///
    /// # Errors
    ///
    /// If the cron pattern, the time zone or the calendar is invalid.
    pub fn of(
        schedule: &'a ScheduleDefinition,
        calendar: Option<&Calendar>,
    ) -> Result<Self, String> {
        let name = schedule.timezone.as_deref().unwrap_or(ZONE_DEFAULT);
        let zone = Zone::named(name).ok_or_else(|| format!("unknown time zone {name:?}"))?;
        let days = calendar.map(days).transpose()?;
        let Timing::Cron { pattern, is_quartz } = &schedule.timing else {
            return Ok(Self { schedule, zone, clock: None, days, moved: None });
        };
        let dialect = if *is_quartz { Dialect::Quartz } else { Dialect::Posix };
        let cron = Cron::read(pattern, dialect).map_err(|error| error.to_string())?;
        let change = ClockChange {
            moves_skipped: schedule.clock_change.skipped == SkippedTime::Shift,
            repeated: match schedule.clock_change.repeated {
                RepeatedTime::First => Repeated::First,
                RepeatedTime::Last => Repeated::Last,
                RepeatedTime::Both => Repeated::Both,
            },
        };
        Ok(Self { schedule, zone, clock: Some((cron, change)), days, moved: None })
    }

    /// The name of the schedule's calendar.
    pub(super) fn calendar(&self) -> Option<&Name> {
        self.schedule.calendar.as_ref()
    }

    /// Whether `at` is a scheduled time, even an [excluded](Self::is_excluded) one.
    pub(super) fn has(&self, at: UnixMs) -> bool {
        self.next(UnixMs(at.0.saturating_sub(1))) == Some(at)
    }

    /// The first scheduled time after `after`, even an [excluded](Self::is_excluded) one.
    #[must_use]
    pub fn next(&self, after: UnixMs) -> Option<UnixMs> {
        let own = |after| {
            let regular = self.next_regular(after);
            regular.into_iter().chain(self.next_shifted(after, regular)).min()
        };
        let Some(Move { dropped, kept }) = &self.moved else { return own(after) };
        let beyond = || own(UnixMs(dropped.end.0.saturating_sub(1)));
        let next =
            own(after).and_then(|at| if dropped.contains(&at) { beyond() } else { Some(at) });
        next.into_iter().chain(Some(*kept).filter(|&kept| kept > after)).min()
    }

    /// The first scheduled time after `after` that is not excluded.
    #[must_use]
    pub fn next_included(&self, after: UnixMs) -> Option<UnixMs> {
        let mut next = self.next(after);
        let until = next?.after(HORIZON);
        while let Some(at) = next.filter(|at| self.is_excluded(*at) && *at < until) {
            let (days, _) = self.days.as_ref()?;
            next = match days.nearest(at.0, &self.zone, true) {
                // Every day before this one is excluded too.
                Some(at) => self.next(UnixMs(self.day(UnixMs(at))?.0.0.saturating_sub(1))),
                // No day within a month is included.
                None => self.next_regular(at.after(MONTH)),
            };
        }
        next.filter(|at| !self.is_excluded(*at))
    }

    /// Whether the calendar excludes the day of `at`.
    #[must_use]
    pub fn is_excluded(&self, at: UnixMs) -> bool {
        self.days.as_ref().is_some_and(|(days, _)| !days.has(at.0, &self.zone))
    }

    /// The last scheduled time before `before` that is not excluded. It may precede the schedule's
    /// start.
    #[must_use]
    pub fn previous(&self, before: UnixMs) -> Option<UnixMs> {
        let own = |before| {
            let regular = self.previous_included(before);
            regular.into_iter().chain(self.previous_shifted(before, regular)).max()
        };
        let Some(Move { dropped, kept }) = &self.moved else { return own(before) };
        let last = own(before)
            .and_then(|at| if dropped.contains(&at) { own(dropped.start) } else { Some(at) });
        last.max(Some(*kept).filter(|&kept| kept < before))
    }

    /// The last regular time before `before` that is not excluded.
    fn previous_included(&self, before: UnixMs) -> Option<UnixMs> {
        let mut last = self.previous_regular(before);
        for _ in 0..EXCLUDED_DAYS_MAX {
            let Some(at) = last.filter(|at| self.is_excluded(*at)) else { return last };
            let (day_begins, _) = self.day(at)?;
            last = self.previous_regular(day_begins);
        }
        None
    }

    fn next_regular(&self, after: UnixMs) -> Option<UnixMs> {
        let start = self.schedule.start.map(|start| UnixMs(start.0.saturating_sub(1)));
        let after = after.max(start.unwrap_or_default());
        let next = match &self.schedule.timing {
            Timing::Cron { .. } => {
                let (cron, change) = self.clock.as_ref()?;
                cron.next(after.0, &self.zone, *change).map(UnixMs)
            }
            Timing::Every { period } => {
                let passed = after.0.checked_sub(self.origin().0);
                let count =
                    passed.map_or(Some(0), |passed| Some(passed.checked_div(period.0)? + 1));
                self.multiple(count?)
            }
            Timing::At { instants } => instants.iter().copied().find(|at| *at > after),
        };
        next.filter(|at| self.schedule.end.is_none_or(|end| *at <= end))
    }

    fn previous_regular(&self, before: UnixMs) -> Option<UnixMs> {
        let end = self.schedule.end.map(|end| UnixMs(end.0.saturating_add(1)));
        let before = before.min(end.unwrap_or(before));
        match &self.schedule.timing {
            Timing::Cron { .. } => {
                let (cron, change) = self.clock.as_ref()?;
                cron.previous(before.0, &self.zone, *change).map(UnixMs)
            }
            Timing::Every { period } => {
                let passed = before.0.checked_sub(self.origin().0)?.checked_sub(1)?;
                self.multiple(passed.checked_div(period.0)?)
            }
            Timing::At { instants } => instants.iter().copied().rfind(|at| *at < before),
        }
    }

    /// The first shifted time after `after`, if it can precede the next regular time.
    fn next_shifted(&self, after: UnixMs, regular: Option<UnixMs>) -> Option<UnixMs> {
        let has_begun = |at: UnixMs| self.schedule.start.is_none_or(|start| at >= start);
        let shifted = self.shift_candidates(after, regular).filter_map(|at| self.shifted(at));
        shifted.filter(|&at| at > after && has_begun(at)).min()
    }

    /// The excluded times that were shifted to `at`. Empty if `at` is a regular time.
    pub(super) fn made_up_for(&self, at: UnixMs) -> impl Iterator<Item = UnixMs> {
        let before = UnixMs(at.0.saturating_sub(1));
        let instants = self.shift_candidates(before, self.next_regular(before));
        instants.filter(move |from| self.shifted(*from) == Some(at))
    }

    /// The regular times on nearby days that may have been shifted past `after`. Empty if the next
    /// regular time is on the same day.
    fn shift_candidates(
        &self,
        after: UnixMs,
        regular: Option<UnixMs>,
    ) -> impl Iterator<Item = UnixMs> {
        let range = self.shift_range(after, regular);
        let next = move |at: &UnixMs| {
            let (_, to) = range?;
            self.next_regular(*at).filter(|at| *at <= to)
        };
        let first = range.and_then(|(from, _)| next(&from));
        std::iter::successors(first, next).take(CANDIDATES_MAX)
    }

    /// The range `(from, to]` of regular times that may have been shifted past `after`.
    fn shift_range(&self, after: UnixMs, regular: Option<UnixMs>) -> Option<(UnixMs, UnixMs)> {
        let (_, shift) = self.days.as_ref()?;
        let (_, day_ends) = self.day(after)?;
        if regular.is_some_and(|regular| regular < day_ends) {
            return None;
        }
        match shift {
            Shift::Skip => None,
            Shift::Next => Some((self.neighbour(after, false)?, after)),
            Shift::Previous => {
                Some((UnixMs(regular?.0.saturating_sub(1)), self.neighbour(regular?, true)?))
            }
        }
    }

    /// The last shifted time before `before`, considering only times after `regular`.
    fn previous_shifted(&self, before: UnixMs, regular: Option<UnixMs>) -> Option<UnixMs> {
        let (_, shift) = self.days.as_ref()?;
        let from = match shift {
            Shift::Skip => return None,
            Shift::Next => before,
            Shift::Previous => self.neighbour(before, true)?,
        };
        let last = |at: &UnixMs| {
            self.previous_regular(*at).filter(|at| regular.is_none_or(|regular| *at > regular))
        };
        let instants = std::iter::successors(last(&from), last).take(CANDIDATES_MAX);
        instants.filter_map(|at| self.shifted(at)).filter(|at| *at < before).max()
    }

    /// The time that an excluded time is shifted to. `None` if the schedule already fires on the
    /// target day.
    fn shifted(&self, at: UnixMs) -> Option<UnixMs> {
        let (days, shift) = self.days.as_ref().filter(|_| self.is_excluded(at))?;
        let to = UnixMs(days.nearest(at.0, &self.zone, *shift == Shift::Next)?);
        let (begin, end) = self.day(to)?;
        let regular = self.next_regular(UnixMs(begin.0.saturating_sub(1)));
        let is_past_end = self.schedule.end.is_some_and(|end| to > end);
        (!is_past_end && regular.is_none_or(|regular| regular >= end)).then_some(to)
    }

    /// The start of the next included day after `at`, or the end of the previous one. No time is
    /// shifted across that boundary.
    fn neighbour(&self, at: UnixMs, is_later: bool) -> Option<UnixMs> {
        let (days, _) = self.days.as_ref()?;
        let (begin, end) = self.day(at)?;
        let beside = if is_later { end } else { UnixMs(begin.0.saturating_sub(1)) };
        let Some(found) = days.nearest(beside.0, &self.zone, is_later) else {
            let month_before = UnixMs(at.0.saturating_sub(SHIFT_MAX.0));
            return Some(if is_later { at.after(SHIFT_MAX) } else { month_before });
        };
        let (begin, end) = self.day(UnixMs(found))?;
        Some(if is_later { begin } else { UnixMs(end.0.saturating_sub(1)) })
    }

    /// The start of the day containing `at`, and the start of the next day.
    fn day(&self, at: UnixMs) -> Option<(UnixMs, UnixMs)> {
        let day = Window::read("today")?.stretches(at.0, &self.zone);
        day.first().map(|&(begin, end)| (UnixMs(begin), UnixMs(end)))
    }

    /// The time from which intervals are counted.
    fn origin(&self) -> UnixMs {
        self.schedule.start.unwrap_or_default()
    }

    fn multiple(&self, count: u64) -> Option<UnixMs> {
        let Timing::Every { period } = self.schedule.timing else { return None };
        self.origin().0.checked_add(count.checked_mul(period.0)?).map(UnixMs)
    }
}

fn days(calendar: &Calendar) -> Result<(WorkingDays, Shift), String> {
    let read = |words: &[String]| {
        DaySet::read(words.iter().map(String::as_str)).map_err(|error| error.to_string())
    };
    let days = WorkingDays { include: read(&calendar.include)?, exclude: read(&calendar.exclude)? };
    Ok((days, calendar.shift))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cron(pattern: &str) -> ScheduleDefinition {
        let timing = Timing::Cron { pattern: pattern.to_owned(), is_quartz: false };
        ScheduleDefinition {
            timezone: Some("Europe/Paris".to_owned()),
            ..ScheduleDefinition::new("main".parse().unwrap(), timing)
        }
    }

    /// Applies to any number of times on the holiday, but not past the end of the schedule.
    #[test]
    fn holiday_times_shift_to_nearest_included_day() {
        let zone = Zone::named("Europe/Paris").unwrap();
        let at = |text: &str| UnixMs(zone.unix_ms(text).unwrap());
        let holiday = |shift| Calendar {
            include: Vec::new(),
            // A Friday.
            exclude: vec!["2027-03-26".to_owned()],
            shift,
        };
        let schedule = cron("*/20 * * * MON-FRI");
        let later = holiday(Shift::Next);
        let ticks = Ticks::of(&schedule, Some(&later)).unwrap();
        let (friday, saturday) = (at("2027-03-26T23:40"), at("2027-03-27"));
        assert_eq!(ticks.next(friday), Some(saturday));
        assert_eq!(ticks.previous(at("2027-03-27T00:20")), Some(saturday));
        let over = ScheduleDefinition { end: Some(friday), ..schedule };
        assert_eq!(Ticks::of(&over, Some(&later)).unwrap().next(friday), None);

        let schedule = cron("*/20 * * * FRI-SUN");
        let earlier = holiday(Shift::Previous);
        let ticks = Ticks::of(&schedule, Some(&earlier)).unwrap();
        let thursday = at("2027-03-25");
        assert_eq!(ticks.next(at("2027-03-24")), Some(thursday));
        assert_eq!(ticks.previous(friday), Some(at("2027-03-25T23:40")));
        let new = ScheduleDefinition { start: Some(at("2027-03-26")), ..schedule };
        let ticks = Ticks::of(&new, Some(&earlier)).unwrap();
        assert_eq!(ticks.next(at("2027-03-24")), Some(at("2027-03-26")));
    }

    /// The cost must not depend on the number of scheduled times in the excluded days.
    #[test]
    fn skips_excluded_days_in_one_step() {
        let zone = Zone::named("Europe/Paris").unwrap();
        let at = |text: &str| UnixMs(zone.unix_ms(text).unwrap());
        let days = |exclude: &[&str]| Calendar {
            include: vec!["MON-FRI".to_owned()],
            exclude: exclude.iter().map(|&days| days.to_owned()).collect(),
            shift: Shift::Skip,
        };
        let (office, holidays) = (days(&[]), days(&["2026-01-01..2027-12-31"]));
        // The 30th of November 2026 is a Monday.
        for (pattern, last) in [
            ("* * * * *", "2026-11-27T23:59"),
            ("* * * * * *", "2026-11-27T23:59:59"),
            ("0 0 * * *", "2026-11-27"),
        ] {
            let schedule = cron(pattern);
            let ticks = Ticks::of(&schedule, Some(&office)).unwrap();
            let monday = at("2026-11-30");
            assert_eq!(ticks.previous(monday), Some(at(last)), "{pattern}");
            assert_eq!(ticks.next_included(at(last)), Some(monday), "{pattern}");
            assert_eq!(ticks.next_included(at("2026-11-28T12:00")), Some(monday), "{pattern}");
            let ticks = Ticks::of(&schedule, Some(&holidays)).unwrap();
            assert_eq!(ticks.next_included(at("2026-01-01")), Some(at("2028-01-03")), "{pattern}");
        }
        // Finding that no time is left must also be fast, even though each could be shifted.
        let shift = Shift::Next;
        let past = Calendar {
            include: vec!["2020-01-01..2020-12-31".to_owned()],
            exclude: Vec::new(),
            shift,
        };
        assert_eq!(
            Ticks::of(&cron("* * * * *"), Some(&past)).unwrap().next_included(at("2026-01-01")),
            None
        );
        let never = Calendar { exclude: vec!["MON-SUN".to_owned()], ..office };
        assert_eq!(
            Ticks::of(&cron("@daily"), Some(&never)).unwrap().next_included(UnixMs(0)),
            None
        );
    }
}
