//! Cron patterns: finds the next and previous occurrence in a time zone.
//!
//! `croner` matches a pattern against local time, in which every day has 24 hours. This module
//! handles daylight saving time. It splits a zone into periods of constant UTC offset, within which
//! local time maps directly to UTC.

use croner::parser::{CronParser, Seconds};
use croner_jiff::tz::Offset;
use jiff::Timestamp;
use jiff::tz::TimeZone;

use crate::time::Zone;

/// An upper bound in seconds for the difference between two UTC offsets, which is at most 26 hours.
const OFFSET_DIFFERENCE_MAX: i64 = 2 * 86_400;

/// The field names, in `croner`'s order.
const FIELDS: [&str; 7] = ["second", "minute", "hour", "day", "month", "weekday", "year"];

/// A pattern such as `0 30 2 * * MON-FRI`.
#[derive(Clone, Debug)]
pub struct Cron(croner::Cron);

/// The syntax of a pattern.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Dialect {
    /// Sunday is weekday 0, and the seconds field is optional.
    #[default]
    Posix,
    /// Sunday is weekday 1, and the seconds field is required.
    Quartz,
}

/// How to handle local times that a clock change skips or repeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockChange {
    /// Whether a skipped time is shifted forward by the length of the gap instead of dropped.
    pub moves_skipped: bool,
    /// Which occurrence of a repeated time fires.
    pub repeated: Repeated,
}

/// Which occurrence of a repeated local time fires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repeated {
    /// The first occurrence.
    First,
    /// The second occurrence.
    Last,
    /// Both occurrences.
    Both,
}

/// Why a cron pattern is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CronError {
    /// The pattern has too few or too many fields.
    #[error(
        "a cron pattern must have 5 fields (minute, hour, day, month, weekday), 6 with \
         seconds first, or 7 with the year last; found {count}"
    )]
    Count {
        /// The number of fields found.
        count: usize,
    },
    /// A field is invalid.
    #[error("invalid {field} {text:?}: {reason}")]
    Field {
        /// The field's name.
        field: &'static str,
        /// The field's content.
        text: String,
        /// The parser's message.
        reason: String,
    },
}

impl Cron {
    /// Parses a pattern of 5, 6 or 7 fields, or an alias such as `@daily`.
    ///
    /// # Errors
    ///
    /// If the pattern is invalid. The error names the offending field.
    pub fn read(text: &str, dialect: Dialect) -> Result<Self, CronError> {
        let fields: Vec<&str> = text.split_whitespace().collect();
        let is_alias = fields.len() == 1 && text.trim_start().starts_with('@');
        let count = fields.len();
        let fewest = if dialect == Dialect::Quartz { 6 } else { 5 };
        if !is_alias && !(fewest..=FIELDS.len()).contains(&count) {
            return Err(CronError::Count { count });
        }
        // Fast path: parse the pattern only once, because parsing is a large part of starting a
        // run.
        let mut parts = fields.iter().flat_map(|text| text.split(','));
        let is_plain = is_alias || !parts.any(|part| part.is_empty() || is_last_day_offset(part));
        if let (true, Ok(read)) = (is_plain, parse(text, dialect)) {
            return Ok(Self(read));
        }
        // Parse each field on its own, because the parser does not say which one is invalid.
        let first = usize::from(count == 5);
        for (text, field) in fields.iter().zip(&FIELDS[first..]).filter(|_| !is_alias) {
            let line: Vec<&str> =
                FIELDS.iter().map(|other| if other == field { *text } else { "*" }).collect();
            let reason = match parse(&line.join(" "), dialect) {
                Ok(_) if text.split(',').any(is_last_day_offset) => {
                    "offsets from the last day are not supported".to_owned()
                }
                // The parser accepts an empty item as matching nothing, and then searches forever.
                Ok(_) if text.split(',').any(str::is_empty) => {
                    "the list has an empty item".to_owned()
                }
                Ok(_) => continue,
                Err(reason) => reason,
            };
            return Err(CronError::Field { field, text: (*text).to_owned(), reason });
        }
        parse(text, dialect).map(Self).map_err(|reason| CronError::Field {
            field: "pattern",
            text: text.to_owned(),
            reason,
        })
    }

    /// Whether the pattern matches every hour, and so acts as an interval rather than a time of
    /// day.
    #[must_use]
    pub fn is_of_every_hour(&self) -> bool {
        (0..24).all(|hour| self.0.pattern.hour_match(hour).unwrap_or(false))
    }

    /// Describes the pattern in English, such as `Monday to Friday at 09:00`. Returns `None` if it
    /// has no short and exact description.
    #[must_use]
    pub fn describe(&self) -> Option<String> {
        crate::cron_words::describe(&self.0.pattern)
    }

    /// The first occurrence after `after_ms`, if any. Both are Unix milliseconds.
    #[must_use]
    pub fn next(&self, after_ms: u64, zone: &Zone, change: ClockChange) -> Option<u64> {
        let mut after = i64::try_from(after_ms / 1_000).ok()?;
        loop {
            let period = OffsetPeriod::at(&zone.0, after + 1)?;
            let first = |range: LocalRange| self.first(range.from.max(after + 1 + range.offset));
            let (regular, shifted) = (period.regular(change), period.shifted(change));
            let ahead = first(regular);
            let to_utc =
                |range: LocalRange, time: i64| (time < range.to).then_some(time - range.offset);
            let from_gap = shifted.and_then(|range| to_utc(range, first(range)?));
            let found =
                ahead.and_then(|time| to_utc(regular, time)).into_iter().chain(from_gap).min();
            if let Some(found) = found {
                return u64::try_from(found).ok()?.checked_mul(1_000);
            }
            after = (ahead? - regular.offset - OFFSET_DIFFERENCE_MAX).max(period.to - 1);
        }
    }

    /// The last occurrence before `before_ms`, if any.
    #[must_use]
    pub fn previous(&self, before_ms: u64, zone: &Zone, change: ClockChange) -> Option<u64> {
        let mut before = i64::try_from(before_ms.div_ceil(1_000)).ok()?;
        while before > 0 {
            let period = OffsetPeriod::at(&zone.0, before - 1)?;
            let last = |range: LocalRange| self.last(range.to.min(before + range.offset));
            let (regular, shifted) = (period.regular(change), period.shifted(change));
            let behind = last(regular);
            let to_utc =
                |range: LocalRange, time: i64| (time >= range.from).then_some(time - range.offset);
            let from_gap = shifted.and_then(|range| to_utc(range, last(range)?));
            let found =
                behind.and_then(|time| to_utc(regular, time)).into_iter().chain(from_gap).max();
            if let Some(found) = found {
                return u64::try_from(found).ok()?.checked_mul(1_000);
            }
            before = (behind? - regular.offset + OFFSET_DIFFERENCE_MAX).min(period.from);
        }
        None
    }

    /// The first matching local time at or after `from`, in seconds.
    fn first(&self, from: i64) -> Option<i64> {
        let from = Offset::UTC.to_datetime(croner_jiff::Timestamp::from_second(from).ok()?);
        let found = self.0.find_next_occurrence(&from, true).ok()?;
        Some(Offset::UTC.to_timestamp(found).ok()?.as_second())
    }

    /// The last matching local time before `before`, in seconds.
    fn last(&self, before: i64) -> Option<i64> {
        let before = Offset::UTC.to_datetime(croner_jiff::Timestamp::from_second(before).ok()?);
        let found = self.0.find_previous_occurrence(&before, false).ok()?;
        Some(Offset::UTC.to_timestamp(found).ok()?.as_second())
    }
}

/// Whether a list item is an offset such as `L-3`, which the parser would misread as `L`. Does not
/// match `JUL-SEP`.
fn is_last_day_offset(part: &str) -> bool {
    part.get(..2).is_some_and(|begin| begin.eq_ignore_ascii_case("L-"))
}

fn parse(text: &str, dialect: Dialect) -> Result<croner::Cron, String> {
    let is_quartz = dialect == Dialect::Quartz;
    let parser = CronParser::builder()
        .seconds(Seconds::Optional)
        .alternative_weekdays(is_quartz)
        .sloppy_ranges(is_quartz)
        .build();
    // Strip the error type's prefix and match our style: lower case, no final full stop.
    parser.parse(text).map_err(|error| {
        let text = error.to_string();
        let reason = text.rsplit(": ").next().unwrap_or_default();
        reason.trim_end_matches('.').to_lowercase()
    })
}

/// A period in which a zone's UTC offset is constant. All values are in seconds.
#[derive(Clone, Copy, Debug)]
struct OffsetPeriod {
    /// The start in Unix time, inclusive.
    from: i64,
    /// The end in Unix time, exclusive.
    to: i64,
    /// The UTC offset. `before` and `after` are the offsets of the adjacent periods.
    offset: i64,
    before: i64,
    after: i64,
}

/// A range of local times that map to UTC with one offset.
#[derive(Clone, Copy, Debug)]
struct LocalRange {
    from: i64,
    to: i64,
    offset: i64,
}

impl OffsetPeriod {
    fn at(zone: &TimeZone, second: i64) -> Option<Self> {
        let at = |second| Timestamp::from_second(second).ok();
        let offset_at = |second| Some(i64::from(zone.to_offset(at(second)?).seconds()));
        let offset = offset_at(second)?;
        let begun = zone.preceding(at(second + 1)?).next();
        let ended = zone.following(at(second)?).next();
        let from = begun.map(|change| change.timestamp().as_second());
        let to = ended.map(|change| change.timestamp().as_second());
        Some(Self {
            from: from.unwrap_or(-OFFSET_DIFFERENCE_MAX),
            to: to.unwrap_or(Timestamp::MAX.as_second() - OFFSET_DIFFERENCE_MAX),
            offset,
            before: from.and_then(|from| offset_at(from - 1)).unwrap_or(offset),
            after: to.and_then(offset_at).unwrap_or(offset),
        })
    }

    /// The period's local times, except repeated ones that fire in an adjacent period.
    fn regular(self, change: ClockChange) -> LocalRange {
        let Self { from, to, offset, before, after } = self;
        let (mut first, mut end) = (from + offset, to + offset);
        if change.repeated == Repeated::First {
            first = first.max(from + before);
        }
        if change.repeated == Repeated::Last {
            end = end.min(to + after);
        }
        LocalRange { from: first, to: end, offset }
    }

    /// The local times skipped at the start of the period. The previous offset shifts them forward
    /// by the length of the gap.
    fn shifted(self, change: ClockChange) -> Option<LocalRange> {
        let Self { from, offset, before, .. } = self;
        let range = LocalRange { from: from + before, to: from + offset, offset: before };
        (change.moves_skipped && before < offset).then_some(range)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHANGE: ClockChange = ClockChange { moves_skipped: true, repeated: Repeated::First };

    fn parse_error(text: &str) -> String {
        Cron::read(text, Dialect::Posix).unwrap_err().to_string()
    }

    #[test]
    fn error_names_invalid_field() {
        for text in ["", "* * * *", "* * * * * * * *"] {
            assert!(parse_error(text).starts_with("a cron pattern must have 5 fields"), "{text}");
        }
        assert!(parse_error("61 * * * *").starts_with("invalid minute \"61\": "));
        assert!(parse_error("0 0 2 L-3 * *").starts_with("invalid day \"L-3\": "));
        assert!(parse_error("30 , * * *").starts_with("invalid hour \",\": "));
        assert!(parse_error("0 2 * * TOD").starts_with("invalid weekday \"TOD\": "));
        assert!(Cron::read("0 2 * * *", Dialect::Quartz).is_err(), "it has no seconds");
        assert!(Cron::read("0 2 * JUL-SEP *", Dialect::Posix).is_ok());
    }

    /// The expected dates were looked up in a calendar.
    #[test]
    fn supports_relative_days_and_dialect_weekdays() {
        use Dialect::{Posix, Quartz};
        let utc = Zone::default();
        let at = |text: &str| utc.unix_ms(text).unwrap();
        for (pattern, dialect, after, first) in [
            ("0 9 15W * *", Posix, "2026-08-01", "2026-08-14T09:00"), // the 15th is a Saturday
            ("0 9 1W * *", Posix, "2026-07-31", "2026-08-03T09:00"),  // it stays in its month
            ("0 9 LW * *", Posix, "2026-05-01", "2026-05-29T09:00"),  // the 31st is a Sunday
            ("0 9 L * *", Posix, "2028-02-01", "2028-02-29T09:00"),
            ("0 9 * * 5#3", Posix, "2026-11-01", "2026-11-20T09:00"),
            ("0 9 * * 5L", Posix, "2026-11-01", "2026-11-27T09:00"),
            ("0 0 9 1 1 * */2", Posix, "2027-06-01", "2029-01-01T09:00"), // odd years
            ("0 9 * * 1", Posix, "2026-11-03", "2026-11-09T09:00"),       // Monday
            ("0 0 9 ? * 1", Quartz, "2026-11-03", "2026-11-08T09:00"),    // Sunday
            ("0 0 9 ? * 6#3", Quartz, "2026-11-01", "2026-11-20T09:00"),  // Friday
        ] {
            let cron = Cron::read(pattern, dialect).unwrap();
            assert_eq!(cron.next(at(after), &utc, CHANGE), Some(at(first)), "{pattern}");
        }
    }

    #[test]
    fn returns_none_without_further_occurrence() {
        let utc = Zone::default();
        let never = Cron::read("0 0 31 2 *", Dialect::Posix).unwrap();
        assert_eq!(never.next(0, &utc, CHANGE), None);
        assert_eq!(never.previous(u64::from(u32::MAX), &utc, CHANGE), None);
        let once = Cron::read("0 0 0 1 1 * 1990", Dialect::Posix).unwrap();
        assert_eq!(once.next(0, &utc, CHANGE), Some(631_152_000_000));
        assert_eq!(once.next(631_152_000_000, &utc, CHANGE), None);
        assert_eq!(once.previous(631_152_000_000, &utc, CHANGE), None);
        assert_eq!(once.previous(631_152_000_001, &utc, CHANGE), Some(631_152_000_000));
        assert_eq!(once.next(u64::MAX, &utc, CHANGE), None);
    }
}
