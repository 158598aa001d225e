//! Business-day calendars, built from rules such as `MON-FRI`, `12-25`, `2026-12-24` and
//! `2026-12-24..2027-01-02`.

use jiff::civil::{Date, Weekday};
use jiff::{Span, Timestamp, ZonedDateTime};

use crate::time::Zone;

/// The most days that a time is shifted from an excluded day. Longer gaps are not made up for.
const SHIFT_DAYS_MAX: i32 = 31;

const WEEKDAYS: [&str; 7] = ["MON", "TUE", "WED", "THU", "FRI", "SAT", "SUN"];

/// One rule of a [`DaySet`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DayRule {
    /// An inclusive range of weekdays, which may wrap around the end of the week.
    Weekdays(Weekday, Weekday),
    /// A month and day, every year.
    Yearly(i8, i8),
    /// An inclusive range of dates.
    Dates(Date, Date),
}

/// A set of days, defined by rules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DaySet(Vec<DayRule>);

/// An invalid day rule.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid days {0:?}; use MON-FRI, 12-25 for every year, 2026-12-24, or \
     2026-12-24..2027-01-02"
)]
pub struct DaysError(String);

impl DaySet {
    /// Parses a list of day rules.
    ///
    /// # Errors
    ///
    /// If a rule is invalid. The error names the first such rule.
    pub fn read<'w>(words: impl IntoIterator<Item = &'w str>) -> Result<Self, DaysError> {
        let words = words.into_iter();
        let read = |word: &str| read(word.trim()).ok_or_else(|| DaysError(word.to_owned()));
        words.map(read).collect::<Result<_, _>>().map(Self)
    }

    fn has(&self, day: Date) -> bool {
        self.0.iter().any(|days| match *days {
            DayRule::Weekdays(first, last) => first.until(day.weekday()) <= first.until(last),
            DayRule::Yearly(month, of_month) => (day.month(), day.day()) == (month, of_month),
            DayRule::Dates(first, last) => (first..=last).contains(&day),
        })
    }
}

fn read(word: &str) -> Option<DayRule> {
    if let Some((first, last)) = word.split_once("..") {
        let (first, last): (Date, Date) = (first.parse().ok()?, last.parse().ok()?);
        return (first <= last).then_some(DayRule::Dates(first, last));
    }
    if word.len() == "12-25".len() && word.starts_with(|c: char| c.is_ascii_digit()) {
        // Use a leap year, so that 02-29 is valid.
        let day: Date = format!("2024-{word}").parse().ok()?;
        return Some(DayRule::Yearly(day.month(), day.day()));
    }
    if let Ok(day) = word.parse() {
        return Some(DayRule::Dates(day, day));
    }
    let (first, last) = word.split_once('-').unwrap_or((word, word));
    Some(DayRule::Weekdays(weekday(first)?, weekday(last)?))
}

fn weekday(word: &str) -> Option<Weekday> {
    let at = WEEKDAYS.iter().position(|known| known.eq_ignore_ascii_case(word))?;
    Weekday::from_monday_zero_offset(i8::try_from(at).ok()?).ok()
}

/// A calendar of working days.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WorkingDays {
    /// The included days. An empty set includes every day.
    pub include: DaySet,
    /// The excluded days, which take precedence.
    pub exclude: DaySet,
}

impl WorkingDays {
    fn has_day(&self, day: Date) -> bool {
        (self.include.0.is_empty() || self.include.has(day)) && !self.exclude.has(day)
    }

    /// Whether the Unix time `unix_ms` falls on a working day in `zone`.
    #[must_use]
    pub fn has(&self, unix_ms: u64, zone: &Zone) -> bool {
        zoned(unix_ms, zone).is_none_or(|instant| self.has_day(instant.date()))
    }

    /// The same time of day on the next working day, or the previous one unless `is_later`. A time
    /// on a working day is unchanged. Returns `None` if there is no working day within a month.
    #[must_use]
    pub fn nearest(&self, unix_ms: u64, zone: &Zone, is_later: bool) -> Option<u64> {
        let instant = zoned(unix_ms, zone)?;
        let step = Span::new().days(if is_later { 1 } else { -1 });
        let mut day = instant.date();
        for _ in 0..=SHIFT_DAYS_MAX {
            if self.has_day(day) {
                let moved =
                    day.to_datetime(instant.time()).to_zoned_datetime(zone.0.clone()).ok()?;
                return u64::try_from(moved.timestamp().as_millisecond()).ok();
            }
            day = day.checked_add(step).ok()?;
        }
        None
    }
}

fn zoned(unix_ms: u64, zone: &Zone) -> Option<ZonedDateTime> {
    let instant = Timestamp::from_millisecond(i64::try_from(unix_ms).ok()?).ok()?;
    Some(instant.to_zoned_datetime(zone.0.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn days(include: &[&str], exclude: &[&str]) -> WorkingDays {
        let read = |words: &[&str]| DaySet::read(words.iter().copied()).unwrap();
        WorkingDays { include: read(include), exclude: read(exclude) }
    }

    #[test]
    fn exclusions_override_inclusions() {
        let zone = Zone::named("Europe/Paris").unwrap();
        let office = days(&["MON-FRI", "2026-12-26"], &["12-25", "2027-01-01..2027-01-03"]);
        let has = |day: &str| office.has(zone.unix_ms(day).unwrap(), &zone);
        // Christmas is a Friday, and the following Saturday is a working day instead.
        for (day, is_in) in [
            ("2026-12-23", true),
            ("2026-12-25", false),
            ("2026-12-26", true),
            ("2026-12-27", false),
            ("2027-01-01", false),
            ("2027-01-04", true),
            ("2031-12-25", false),
        ] {
            assert_eq!(has(day), is_in, "{day}");
        }
        assert!(WorkingDays::default().has(0, &zone));
        let weekend = days(&["sat-sun"], &[]);
        assert!(weekend.has(zone.unix_ms("2026-12-27").unwrap(), &zone));
        let wrapping = days(&["FRI-MON"], &[]);
        assert!(wrapping.has(zone.unix_ms("2026-12-28").unwrap(), &zone));
        assert!(!wrapping.has(zone.unix_ms("2026-12-29").unwrap(), &zone));
    }

    #[test]
    fn shifts_to_same_time_on_nearest_working_day() {
        let zone = Zone::named("Europe/Paris").unwrap();
        let office = days(&["MON-FRI"], &[]);
        let moved = |at: &str, is_later| {
            let found = office.nearest(zone.unix_ms(at).unwrap(), &zone, is_later);
            found.map(|ms| zone.date_time(ms)[..16].to_owned())
        };
        // Daylight saving time starts on that Sunday.
        assert_eq!(moved("2026-03-28T06:00", true).as_deref(), Some("2026-03-30T06:00"));
        assert_eq!(moved("2026-03-29T06:00", false).as_deref(), Some("2026-03-27T06:00"));
        assert_eq!(moved("2026-03-27T06:00", true).as_deref(), Some("2026-03-27T06:00"));
        let never = days(&["2020-01-01"], &[]);
        assert_eq!(never.nearest(zone.unix_ms("2026-03-28").unwrap(), &zone, true), None);
    }

    #[test]
    fn rejects_invalid_rules() {
        for word in [
            "",
            "monday",
            "MON-",
            "13-01",
            "02-30",
            "2026-02-29",
            "2026-12-31..2026-12-01",
            "MON..FRI",
            "25.12.",
        ] {
            assert!(DaySet::read([word]).is_err(), "{word}");
        }
        for word in ["02-29", "mon", "2026-12-24..2026-12-24"] {
            assert!(DaySet::read([word]).is_ok(), "{word}");
        }
    }
}
