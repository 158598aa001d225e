//! When a schedule comes.

use quorate_expression::{
    ClockChange, Cron, DaySet, Dialect, Repeated, Window, WorkingDays, ZONE_DEFAULT, Zone,
};

use crate::workflow::{RepeatedTime, ScheduleDefinition, SkippedTime, Timing};
use crate::{Calendar, DurationMs, Name, Shift, UnixMs};

/// How far an instant is moved from a day that its calendar leaves out: a month, and a day more
/// for what clocks do.
const MOVED_MAX: DurationMs = DurationMs(32 * 24 * 3_600_000);

/// Instants that are looked at for one that is moved: every minute of two days. Beyond that, other
/// days that are left out have the same times.
const LOOKED_AT_MAX: usize = 2_880;

/// A month that is left out is passed at once.
const MONTH: DurationMs = DurationMs(30 * 24 * 3_600_000);

/// How long a schedule may be left out in a row before it counts as one that never comes: ten years.
const LOOKED_AHEAD: DurationMs = DurationMs(3_660 * 24 * 3_600_000);

/// Days in a row that a calendar may leave out before the schedule counts as one that never comes:
/// ten years.
const LEFT_OUT_MAX: usize = 3_660;

/// The instants of a schedule: its ticks.
#[derive(Clone, Debug)]
pub struct Ticks<'a> {
    said: &'a ScheduleDefinition,
    zone: Zone,
    /// Of a schedule by a pattern.
    clock: Option<(Cron, ClockChange)>,
    /// Of one that goes by a calendar.
    days: Option<(WorkingDays, Shift)>,
}

impl<'a> Ticks<'a> {
    /// Reads what a schedule says, and the calendar that it goes by. Without that it comes on all
    /// days.
    ///
    /// # Errors
    ///
    /// If its pattern makes no sense, or there is no such time zone.
    pub fn of(said: &'a ScheduleDefinition, calendar: Option<&Calendar>) -> Result<Self, String> {
        let name = said.timezone.as_deref().unwrap_or(ZONE_DEFAULT);
        let zone = Zone::named(name).ok_or_else(|| format!("unknown time zone {name:?}"))?;
        let days = calendar.map(days).transpose()?;
        let Timing::Cron { pattern, is_quartz } = &said.timing else {
            return Ok(Self { said, zone, clock: None, days });
        };
        let dialect = if *is_quartz { Dialect::Quartz } else { Dialect::Posix };
        let cron = Cron::read(pattern, dialect).map_err(|error| error.to_string())?;
        let change = ClockChange {
            moves_skipped: said.clock_change.skipped == SkippedTime::Shift,
            repeated: match said.clock_change.repeated {
                RepeatedTime::First => Repeated::First,
                RepeatedTime::Last => Repeated::Last,
                RepeatedTime::Both => Repeated::Both,
            },
        };
        Ok(Self { said, zone, clock: Some((cron, change)), days })
    }

    /// The calendar that it goes by.
    pub(super) fn calendar(&self) -> Option<&Name> {
        self.said.calendar.as_ref()
    }

    /// Whether it comes at an instant, be it [left out](Self::is_left_out).
    pub(super) fn has(&self, at: UnixMs) -> bool {
        self.next(UnixMs(at.0.saturating_sub(1))) == Some(at)
    }

    /// The first after an instant, be it [left out](Self::is_left_out).
    #[must_use]
    pub fn next(&self, after: UnixMs) -> Option<UnixMs> {
        let own = self.next_own(after);
        own.into_iter().chain(self.next_moved(after, own)).min()
    }

    /// The first after an instant that is not left out.
    #[must_use]
    pub fn next_kept(&self, after: UnixMs) -> Option<UnixMs> {
        let mut next = self.next(after);
        let until = next?.after(LOOKED_AHEAD);
        while let Some(at) = next.filter(|at| self.is_left_out(*at) && *at < until) {
            let (days, _) = self.days.as_ref()?;
            next = match days.nearest(at.0, &self.zone, true) {
                // So are all days up to that one.
                Some(at) => self.next(UnixMs(self.day(UnixMs(at))?.0.0.saturating_sub(1))),
                // Nor is there one within a month.
                None => self.next_own(at.after(MONTH)),
            };
        }
        next.filter(|at| !self.is_left_out(*at))
    }

    /// Whether the calendar has nothing begin at an instant.
    #[must_use]
    pub fn is_left_out(&self, at: UnixMs) -> bool {
        self.days.as_ref().is_some_and(|(days, _)| !days.has(at.0, &self.zone))
    }

    /// The last before an instant that is not left out, whether or not the schedule had begun.
    #[must_use]
    pub fn previous(&self, before: UnixMs) -> Option<UnixMs> {
        let own = self.previous_kept(before);
        own.into_iter().chain(self.previous_moved(before, own)).max()
    }

    /// The last before an instant that comes by itself and is not left out.
    fn previous_kept(&self, before: UnixMs) -> Option<UnixMs> {
        let mut last = self.previous_own(before);
        for _ in 0..LEFT_OUT_MAX {
            let Some(at) = last.filter(|at| self.is_left_out(*at)) else { return last };
            let (day_begins, _) = self.day(at)?;
            last = self.previous_own(day_begins);
        }
        None
    }

    fn next_own(&self, after: UnixMs) -> Option<UnixMs> {
        let start = self.said.start.map(|start| UnixMs(start.0.saturating_sub(1)));
        let after = after.max(start.unwrap_or_default());
        let next = match &self.said.timing {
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
        next.filter(|at| self.said.end.is_none_or(|end| *at <= end))
    }

    fn previous_own(&self, before: UnixMs) -> Option<UnixMs> {
        let end = self.said.end.map(|end| UnixMs(end.0.saturating_add(1)));
        let before = before.min(end.unwrap_or(before));
        match &self.said.timing {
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

    /// The first after an instant that was moved there from a day that is left out, if that is
    /// before the next of its own.
    fn next_moved(&self, after: UnixMs, own: Option<UnixMs>) -> Option<UnixMs> {
        let has_begun = |at: UnixMs| self.said.start.is_none_or(|start| at >= start);
        let moved = self.movable(after, own).filter_map(|at| self.moved(at));
        moved.filter(|&at| at > after && has_begun(at)).min()
    }

    /// The instants that one makes up for which was moved; none if it comes by itself.
    pub(super) fn made_up_for(&self, at: UnixMs) -> impl Iterator<Item = UnixMs> {
        let before = UnixMs(at.0.saturating_sub(1));
        let instants = self.movable(before, self.next_own(before));
        instants.filter(move |from| self.moved(*from) == Some(at))
    }

    /// The instants of its own, on days around, that may have been moved to behind `after`; none if
    /// the next of its own, `own`, is on the same day.
    fn movable(&self, after: UnixMs, own: Option<UnixMs>) -> impl Iterator<Item = UnixMs> {
        let stretch = self.stretch_moved(after, own);
        let next = move |at: &UnixMs| {
            let (_, to) = stretch?;
            self.next_own(*at).filter(|at| *at <= to)
        };
        let first = stretch.and_then(|(from, _)| next(&from));
        std::iter::successors(first, next).take(LOOKED_AT_MAX)
    }

    /// Behind and up to when the instants are that may have been moved to behind `after`.
    fn stretch_moved(&self, after: UnixMs, own: Option<UnixMs>) -> Option<(UnixMs, UnixMs)> {
        let (_, shift) = self.days.as_ref()?;
        let (_, day_ends) = self.day(after)?;
        if own.is_some_and(|own| own < day_ends) {
            return None;
        }
        match shift {
            Shift::Skip => None,
            Shift::Next => Some((self.neighbour(after, false)?, after)),
            Shift::Previous => {
                Some((UnixMs(own?.0.saturating_sub(1)), self.neighbour(own?, true)?))
            }
        }
    }

    /// The last before an instant that was moved there, if that is behind the last of its own that
    /// is not left out.
    fn previous_moved(&self, before: UnixMs, own: Option<UnixMs>) -> Option<UnixMs> {
        let (_, shift) = self.days.as_ref()?;
        let from = match shift {
            Shift::Skip => return None,
            Shift::Next => before,
            Shift::Previous => self.neighbour(before, true)?,
        };
        let last =
            |at: &UnixMs| self.previous_own(*at).filter(|at| own.is_none_or(|own| *at > own));
        let instants = std::iter::successors(last(&from), last).take(LOOKED_AT_MAX);
        instants.filter_map(|at| self.moved(at)).filter(|at| *at < before).max()
    }

    /// Where an instant is made up for that is left out: on a day on which the schedule does not
    /// come anyway.
    fn moved(&self, at: UnixMs) -> Option<UnixMs> {
        let (days, shift) = self.days.as_ref().filter(|_| self.is_left_out(at))?;
        let to = UnixMs(days.nearest(at.0, &self.zone, *shift == Shift::Next)?);
        let (begin, end) = self.day(to)?;
        let own = self.next_own(UnixMs(begin.0.saturating_sub(1)));
        let is_over = self.said.end.is_some_and(|end| to > end);
        (!is_over && own.is_none_or(|own| own >= end)).then_some(to)
    }

    /// The end of the last day that is in before that of an instant, or the beginning of the next
    /// one: what is left out beyond it is not moved past it.
    fn neighbour(&self, at: UnixMs, is_later: bool) -> Option<UnixMs> {
        let (days, _) = self.days.as_ref()?;
        let (begin, end) = self.day(at)?;
        let beside = if is_later { end } else { UnixMs(begin.0.saturating_sub(1)) };
        let Some(found) = days.nearest(beside.0, &self.zone, is_later) else {
            let month_before = UnixMs(at.0.saturating_sub(MOVED_MAX.0));
            return Some(if is_later { at.after(MOVED_MAX) } else { month_before });
        };
        let (begin, end) = self.day(UnixMs(found))?;
        Some(if is_later { begin } else { UnixMs(end.0.saturating_sub(1)) })
    }

    /// The day that an instant is in, from its beginning to the next.
    fn day(&self, at: UnixMs) -> Option<(UnixMs, UnixMs)> {
        let day = Window::read("today")?.stretches(at.0, &self.zone);
        day.first().map(|&(begin, end)| (UnixMs(begin), UnixMs(end)))
    }

    /// What periods are counted from.
    fn origin(&self) -> UnixMs {
        self.said.start.unwrap_or_default()
    }

    fn multiple(&self, count: u64) -> Option<UnixMs> {
        let Timing::Every { period } = self.said.timing else { return None };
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

    /// However many there are, and not beyond the end of the schedule.
    #[test]
    fn a_holiday_is_made_up_for_on_the_next_day_that_is_in() {
        let zone = Zone::named("Europe/Paris").unwrap();
        let at = |text: &str| UnixMs(zone.unix_ms(text).unwrap());
        let holiday = |shift| Calendar {
            include: Vec::new(),
            // A Friday.
            exclude: vec!["2027-03-26".to_owned()],
            shift,
        };
        let said = cron("*/20 * * * MON-FRI");
        let later = holiday(Shift::Next);
        let ticks = Ticks::of(&said, Some(&later)).unwrap();
        let (friday, saturday) = (at("2027-03-26T23:40"), at("2027-03-27"));
        assert_eq!(ticks.next(friday), Some(saturday));
        assert_eq!(ticks.previous(at("2027-03-27T00:20")), Some(saturday));
        let over = ScheduleDefinition { end: Some(friday), ..said };
        assert_eq!(Ticks::of(&over, Some(&later)).unwrap().next(friday), None);

        let said = cron("*/20 * * * FRI-SUN");
        let earlier = holiday(Shift::Previous);
        let ticks = Ticks::of(&said, Some(&earlier)).unwrap();
        let thursday = at("2027-03-25");
        assert_eq!(ticks.next(at("2027-03-24")), Some(thursday));
        assert_eq!(ticks.previous(friday), Some(at("2027-03-25T23:40")));
        let new = ScheduleDefinition { start: Some(at("2027-03-26")), ..said };
        let ticks = Ticks::of(&new, Some(&earlier)).unwrap();
        assert_eq!(ticks.next(at("2027-03-24")), Some(at("2027-03-26")));
    }

    /// However many instants there are in the days between.
    #[test]
    fn days_that_are_left_out_are_passed_at_once() {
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
            let said = cron(pattern);
            let ticks = Ticks::of(&said, Some(&office)).unwrap();
            let monday = at("2026-11-30");
            assert_eq!(ticks.previous(monday), Some(at(last)), "{pattern}");
            assert_eq!(ticks.next_kept(at(last)), Some(monday), "{pattern}");
            assert_eq!(ticks.next_kept(at("2026-11-28T12:00")), Some(monday), "{pattern}");
            let ticks = Ticks::of(&said, Some(&holidays)).unwrap();
            assert_eq!(ticks.next_kept(at("2026-01-01")), Some(at("2028-01-03")), "{pattern}");
        }
        // Nor does it take long to find that there are none, though each could be made up for.
        let shift = Shift::Next;
        let past = Calendar {
            include: vec!["2020-01-01..2020-12-31".to_owned()],
            exclude: Vec::new(),
            shift,
        };
        assert_eq!(
            Ticks::of(&cron("* * * * *"), Some(&past)).unwrap().next_kept(at("2026-01-01")),
            None
        );
        let never = Calendar { exclude: vec!["MON-SUN".to_owned()], ..office };
        assert_eq!(Ticks::of(&cron("@daily"), Some(&never)).unwrap().next_kept(UnixMs(0)), None);
    }
}
