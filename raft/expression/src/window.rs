//! Dependency windows: named time ranges relative to a logical date, such as `same_day`,
//! `last_3_hours` and `last_month`.
//!
//! A window expands to one range per hour or day, so that a caller can require a run in each. Hours
//! are 60 minutes long, days and weeks follow the calendar, and weeks start on Monday.

use std::ops::RangeInclusive;

use jiff::civil::{Date, Weekday};
use jiff::{Span, Timestamp, ZonedDateTime};

use crate::time::{Period, Zone};

/// The largest `N` in `last_N_hours`: one week.
const HOURS_MAX: i32 = 168;

/// The largest `N` in `last_N_days`: two months.
const DAYS_MAX: i32 = 62;

/// The valid window names, for error messages. `N` stands for a number.
pub const WINDOWS: [&str; 25] = [
    "same",
    "same_hour",
    "last_hour",
    "last_N_hours",
    "same_day",
    "today",
    "last_day",
    "yesterday",
    "last_N_days",
    "this_week",
    "last_week",
    "last_monday",
    "last_tuesday",
    "last_wednesday",
    "last_thursday",
    "last_friday",
    "last_saturday",
    "last_sunday",
    "this_month",
    "this_month_begin",
    "this_month_end",
    "last_month",
    "last_month_begin",
    "last_month_end",
    "last_24_hours",
];

/// A window relative to a reference time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window(Kind);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// The reference time itself.
    Same,
    /// The current hour.
    ThisHour,
    /// This many hours before the current one.
    Hours(i32),
    /// The current day.
    ThisDay,
    /// This many days before the current one.
    Days(i32),
    /// The current week, up to and including the current day.
    ThisWeek,
    /// All days of the previous week.
    LastWeek,
    /// One day of the previous week.
    Weekday(Weekday),
    /// Days of the previous or the current month. The whole current month ends with the current
    /// day.
    Month { is_last: bool, part: MonthPart },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MonthPart {
    Whole,
    Begin,
    End,
}

impl Window {
    /// Parses one of the [window names](WINDOWS).
    #[must_use]
    pub fn read(text: &str) -> Option<Self> {
        let kind = match text {
            "same" => Kind::Same,
            "same_hour" => Kind::ThisHour,
            "last_hour" => Kind::Hours(1),
            "same_day" | "today" => Kind::ThisDay,
            "last_day" | "yesterday" => Kind::Days(1),
            "this_week" => Kind::ThisWeek,
            "last_week" => Kind::LastWeek,
            "last_monday" => Kind::Weekday(Weekday::Monday),
            "last_tuesday" => Kind::Weekday(Weekday::Tuesday),
            "last_wednesday" => Kind::Weekday(Weekday::Wednesday),
            "last_thursday" => Kind::Weekday(Weekday::Thursday),
            "last_friday" => Kind::Weekday(Weekday::Friday),
            "last_saturday" => Kind::Weekday(Weekday::Saturday),
            "last_sunday" => Kind::Weekday(Weekday::Sunday),
            other => parse_month(other).or_else(|| parse_last_n(other))?,
        };
        Some(Self(kind))
    }

    /// The window's half-open ranges for the reference time `unix_ms`, in ascending order. Omits
    /// ranges that start before 1970.
    #[must_use]
    pub fn stretches(self, unix_ms: u64, zone: &Zone) -> Vec<(u64, u64)> {
        let instant =
            i64::try_from(unix_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
        let Some(instant) = instant.map(|instant| instant.to_zoned_datetime(zone.0.clone())) else {
            return Vec::new();
        };
        let day = instant.date();
        match self.0 {
            Kind::Same => vec![(unix_ms, unix_ms.saturating_add(1))],
            Kind::ThisHour => hours(&instant, 0..=0),
            Kind::Hours(count) => hours(&instant, 1..=count),
            Kind::ThisDay => days(zone, Some(day), Some(day)),
            Kind::Days(count) => days(zone, days_before(day, count), days_before(day, 1)),
            Kind::ThisWeek => days(zone, WEEK.first(day), Some(day)),
            Kind::LastWeek => {
                let monday = WEEK.first(day).and_then(|monday| days_before(monday, 7));
                days(zone, monday, monday.and_then(|monday| days_before(monday, -6)))
            }
            Kind::Weekday(weekday) => {
                let monday = WEEK.first(day).and_then(|monday| days_before(monday, 7));
                let ahead = i32::from(weekday.to_monday_zero_offset());
                let day = monday.and_then(|monday| days_before(monday, -ahead));
                days(zone, day, day)
            }
            Kind::Month { is_last, part } => {
                let within = if is_last { days_before(day.first_of_month(), 1) } else { Some(day) };
                let first = within.and_then(|day| Period::Month.first(day));
                let end = within.and_then(|day| Period::Month.last(day));
                match part {
                    MonthPart::Whole if is_last => days(zone, first, end),
                    MonthPart::Whole => days(zone, first, Some(day)),
                    MonthPart::Begin => days(zone, first, first),
                    MonthPart::End => days(zone, end, end),
                }
            }
        }
    }
}

const WEEK: Period = Period::Week(1);

/// Parses `this_month` and `last_month`, with an optional `_begin` or `_end`.
fn parse_month(text: &str) -> Option<Kind> {
    let (which, part) = text.split_once("_month")?;
    let is_last = match which {
        "this" => false,
        "last" => true,
        _ => return None,
    };
    let part = match part {
        "" => MonthPart::Whole,
        "_begin" => MonthPart::Begin,
        "_end" => MonthPart::End,
        _ => return None,
    };
    Some(Kind::Month { is_last, part })
}

/// Parses names such as `last_3_hours`.
fn parse_last_n(text: &str) -> Option<Kind> {
    let (count, unit) = text.strip_prefix("last_")?.split_once('_')?;
    let count: i32 = count.parse().ok()?;
    match unit {
        "hours" if (1..=HOURS_MAX).contains(&count) => Some(Kind::Hours(count)),
        "days" if (1..=DAYS_MAX).contains(&count) => Some(Kind::Days(count)),
        _ => None,
    }
}

fn days_before(day: Date, days: i32) -> Option<Date> {
    day.checked_sub(Span::new().days(days)).ok()
}

/// The local hours that are `ago` hours before the current one, oldest first.
fn hours(instant: &ZonedDateTime, ago: RangeInclusive<i32>) -> Vec<(u64, u64)> {
    let into = Span::new().minutes(instant.minute()).seconds(instant.second());
    let into = into.nanoseconds(instant.subsec_nanosecond());
    let Ok(hour) = instant.checked_sub(into) else { return Vec::new() };
    let range = |ago: i32| {
        let begin = hour.checked_sub(Span::new().hours(ago)).ok()?;
        let end = begin.checked_add(Span::new().hours(1)).ok()?;
        Some((unix_ms(&begin)?, unix_ms(&end)?))
    };
    ago.rev().filter_map(range).collect()
}

/// The days from `first` to `last`, inclusive.
fn days(zone: &Zone, first: Option<Date>, last: Option<Date>) -> Vec<(u64, u64)> {
    let (Some(first), Some(last)) = (first, last) else { return Vec::new() };
    let begin =
        |day: Date| unix_ms(&day.to_zoned_datetime(zone.0.clone()).ok()?.start_of_day().ok()?);
    let days = first.series(Span::new().days(1)).take_while(|day| *day <= last);
    days.filter_map(|day| Some((begin(day)?, begin(day.tomorrow().ok()?)?))).collect()
}

fn unix_ms(instant: &ZonedDateTime) -> Option<u64> {
    u64::try_from(instant.timestamp().as_millisecond()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Describes a window as its number of ranges and its bounds in local time.
    fn shown(word: &str, at: &str, zone: &str) -> String {
        let zone = Zone::named(zone).unwrap();
        let window = Window::read(word).unwrap_or_else(|| panic!("{word} does not parse"));
        let found = window.stretches(zone.unix_ms(at).unwrap(), &zone);
        assert!(found.windows(2).all(|pair| pair[0].1 == pair[1].0), "{word}: {found:?}");
        let (from, to) = (found[0].0, found[found.len() - 1].1);
        let short = |ms| zone.date_time(ms)[..16].to_owned();
        format!("{} of {} to {}", found.len(), short(from), short(to))
    }

    #[test]
    fn parses_exactly_the_listed_names() {
        for word in WINDOWS {
            assert!(Window::read(&word.replace('N', "3")).is_some(), "{word}");
        }
        for word in [
            "",
            "last",
            "last_0_days",
            "last_63_days",
            "last_169_hours",
            "next_day",
            "last_3_weeks",
            "this_month_middle",
            "last_N_days",
        ] {
            assert!(Window::read(word).is_none(), "{word}");
        }
    }

    #[test]
    fn expands_to_one_range_per_hour_or_day() {
        // A Wednesday.
        let at = |word| shown(word, "2026-11-25T10:20:30", "UTC");
        for (word, stretches) in [
            ("same_hour", "1 of 2026-11-25T10:00 to 2026-11-25T11:00"),
            ("last_hour", "1 of 2026-11-25T09:00 to 2026-11-25T10:00"),
            ("last_3_hours", "3 of 2026-11-25T07:00 to 2026-11-25T10:00"),
            ("last_24_hours", "24 of 2026-11-24T10:00 to 2026-11-25T10:00"),
            ("today", "1 of 2026-11-25T00:00 to 2026-11-26T00:00"),
            ("yesterday", "1 of 2026-11-24T00:00 to 2026-11-25T00:00"),
            ("last_7_days", "7 of 2026-11-18T00:00 to 2026-11-25T00:00"),
            ("this_week", "3 of 2026-11-23T00:00 to 2026-11-26T00:00"),
            ("last_week", "7 of 2026-11-16T00:00 to 2026-11-23T00:00"),
            ("last_monday", "1 of 2026-11-16T00:00 to 2026-11-17T00:00"),
            ("last_sunday", "1 of 2026-11-22T00:00 to 2026-11-23T00:00"),
            ("this_month", "25 of 2026-11-01T00:00 to 2026-11-26T00:00"),
            ("this_month_begin", "1 of 2026-11-01T00:00 to 2026-11-02T00:00"),
            ("this_month_end", "1 of 2026-11-30T00:00 to 2026-12-01T00:00"),
            ("last_month", "31 of 2026-10-01T00:00 to 2026-11-01T00:00"),
            ("last_month_begin", "1 of 2026-10-01T00:00 to 2026-10-02T00:00"),
            ("last_month_end", "1 of 2026-10-31T00:00 to 2026-11-01T00:00"),
        ] {
            assert_eq!(at(word), stretches, "{word}");
        }
    }

    #[test]
    fn day_length_follows_daylight_saving_time() {
        let zone = Zone::named("Europe/Paris").unwrap();
        let hours = |word: &str, at: &str| {
            let found = Window::read(word).unwrap().stretches(zone.unix_ms(at).unwrap(), &zone);
            (found.len(), (found[found.len() - 1].1 - found[0].0) / 3_600_000)
        };
        assert_eq!(hours("today", "2026-03-29T12:00"), (1, 23));
        assert_eq!(hours("today", "2026-10-25T12:00"), (1, 25));
        assert_eq!(hours("last_24_hours", "2026-10-25T12:00"), (24, 24));
        // In a zone with a half-hour offset, hours are aligned to local time.
        let begin = shown("same_hour", "2026-11-25T10:20", "Asia/Kolkata");
        assert_eq!(begin, "1 of 2026-11-25T10:00 to 2026-11-25T11:00");
    }

    #[test]
    fn same_is_one_millisecond_long() {
        let same = Window::read("same").unwrap();
        assert_eq!(same.stretches(7, &Zone::default()), [(7, 8)]);
        assert_eq!(same.stretches(u64::MAX, &Zone::default()), []);
    }
}
