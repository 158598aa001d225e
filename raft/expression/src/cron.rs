//! Cron patterns: an instant in, the next one out.
//!
//! `croner` knows what a pattern says of the calendar and is asked there, where every day has 24
//! hours. What clocks make of it is settled here: a zone is a row of stretches, each with one
//! offset, within which a time of the calendar is an instant.

use croner::parser::{CronParser, Seconds};
use jiff::Timestamp;
use jiff::tz::{Offset, TimeZone};

use crate::time::Zone;

/// How far apart two clocks can be, in seconds: between the first place to have a day and the
/// last are 26 hours.
const CLOCKS_APART_MAX: i64 = 2 * 86_400;

/// The fields of a pattern in the order in which `croner` has them, and what one is that says
/// nothing.
const FIELDS: [&str; 7] = ["second", "minute", "hour", "day", "month", "weekday", "year"];

/// A pattern such as `0 30 2 * * MON-FRI`.
#[derive(Clone, Debug)]
pub struct Cron(croner::Cron);

/// Whose words a pattern is written in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Dialect {
    /// Weekdays count from Sunday, 0; seconds may be left out.
    #[default]
    Posix,
    /// Weekdays count from Sunday, 1; seconds come first always.
    Quartz,
}

/// What becomes of times of day when clocks are changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockChange {
    /// Whether a time that clocks skip is moved on by as much, and not left out.
    pub moves_skipped: bool,
    /// Which counts of a time that clocks show twice.
    pub repeated: Repeated,
}

/// Which counts of a time that clocks show twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repeated {
    /// The first.
    First,
    /// The second.
    Last,
    /// Each.
    Both,
}

/// Why a text is no pattern.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CronError {
    /// It has too few fields, or too many.
    #[error(
        "a cron pattern must have 5 fields (minute, hour, day, month, weekday), 6 with \
         seconds first, or 7 with the year last; found {count}"
    )]
    Count {
        /// How many.
        count: usize,
    },
    /// A field makes no sense.
    #[error("invalid {field} {text:?}: {reason}")]
    Field {
        /// Which.
        field: &'static str,
        /// What it says.
        text: String,
        /// In the words of the parser.
        reason: String,
    },
}

impl Cron {
    /// Reads a pattern of 5, 6 or 7 fields, or `@daily` and its like.
    ///
    /// # Errors
    ///
    /// Names the field that makes no sense.
    pub fn read(text: &str, dialect: Dialect) -> Result<Self, CronError> {
        let fields: Vec<&str> = text.split_whitespace().collect();
        let is_word = fields.len() == 1 && text.trim_start().starts_with('@');
        let count = fields.len();
        let fewest = if dialect == Dialect::Quartz { 6 } else { 5 };
        if !is_word && !(fewest..=FIELDS.len()).contains(&count) {
            return Err(CronError::Count { count });
        }
        // At once, if it can be: that is a good part of what it takes to start a run.
        let mut parts = fields.iter().flat_map(|text| text.split(','));
        let is_plain = is_word || !parts.any(|part| part.is_empty() || counts_back(part));
        if let (true, Ok(read)) = (is_plain, parse(text, dialect)) {
            return Ok(Self(read));
        }
        // Alone, for the parser does not say which of them it means.
        let first = usize::from(count == 5);
        for (text, field) in fields.iter().zip(&FIELDS[first..]).filter(|_| !is_word) {
            let line: Vec<&str> =
                FIELDS.iter().map(|other| if other == field { *text } else { "*" }).collect();
            let reason = match parse(&line.join(" "), dialect) {
                Ok(_) if text.split(',').any(counts_back) => {
                    "offsets from the last day are not supported".to_owned()
                }
                // The parser takes it for nothing at all, and looks for that to the end of time.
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

    /// Whether it comes in every hour of a day: then it follows the clock, not the time of day.
    #[must_use]
    pub fn is_of_every_hour(&self) -> bool {
        (0..24).all(|hour| self.0.pattern.hour_match(hour).unwrap_or(false))
    }

    /// The first instant after another, both in milliseconds since 1970; `None` if there is none.
    #[must_use]
    pub fn next(&self, after_ms: u64, zone: &Zone, change: ClockChange) -> Option<u64> {
        let mut after = i64::try_from(after_ms / 1_000).ok()?;
        loop {
            let stretch = Stretch::at(&zone.0, after + 1)?;
            let first = |part: Part| self.first(part.from.max(after + 1 + part.offset));
            let (own, moved) = (stretch.own(change), stretch.moved(change));
            let ahead = first(own);
            let among = |part: Part, time: i64| (time < part.to).then_some(time - part.offset);
            let of_moved = moved.and_then(|part| among(part, first(part)?));
            let found = ahead.and_then(|time| among(own, time)).into_iter().chain(of_moved).min();
            if let Some(found) = found {
                return u64::try_from(found).ok()?.checked_mul(1_000);
            }
            after = (ahead? - own.offset - CLOCKS_APART_MAX).max(stretch.to - 1);
        }
    }

    /// The last instant before another.
    #[must_use]
    pub fn previous(&self, before_ms: u64, zone: &Zone, change: ClockChange) -> Option<u64> {
        let mut before = i64::try_from(before_ms.div_ceil(1_000)).ok()?;
        while before > 0 {
            let stretch = Stretch::at(&zone.0, before - 1)?;
            let last = |part: Part| self.last(part.to.min(before + part.offset));
            let (own, moved) = (stretch.own(change), stretch.moved(change));
            let behind = last(own);
            let among = |part: Part, time: i64| (time >= part.from).then_some(time - part.offset);
            let of_moved = moved.and_then(|part| among(part, last(part)?));
            let found = behind.and_then(|time| among(own, time)).into_iter().chain(of_moved).max();
            if let Some(found) = found {
                return u64::try_from(found).ok()?.checked_mul(1_000);
            }
            before = (behind? - own.offset + CLOCKS_APART_MAX).min(stretch.from);
        }
        None
    }

    /// The first time of the calendar from one on, in seconds.
    fn first(&self, from: i64) -> Option<i64> {
        let from = Offset::UTC.to_datetime(Timestamp::from_second(from).ok()?);
        let found = self.0.find_next_occurrence(&from, true).ok()?;
        Some(Offset::UTC.to_timestamp(found).ok()?.as_second())
    }

    /// The last time of the calendar before one.
    fn last(&self, before: i64) -> Option<i64> {
        let before = Offset::UTC.to_datetime(Timestamp::from_second(before).ok()?);
        let found = self.0.find_previous_occurrence(&before, false).ok()?;
        Some(Offset::UTC.to_timestamp(found).ok()?.as_second())
    }
}

/// Whether a part of a field is `L-3`, which the parser takes for `L`. `JUL-SEP` is fine.
fn counts_back(part: &str) -> bool {
    part.get(..2).is_some_and(|begin| begin.eq_ignore_ascii_case("L-"))
}

fn parse(text: &str, dialect: Dialect) -> Result<croner::Cron, String> {
    let is_quartz = dialect == Dialect::Quartz;
    let parser = CronParser::builder()
        .seconds(Seconds::Optional)
        .alternative_weekdays(is_quartz)
        .sloppy_ranges(is_quartz)
        .build();
    // Its words, without the name of the error and as ours end.
    parser.parse(text).map_err(|error| {
        let text = error.to_string();
        let reason = text.rsplit(": ").next().unwrap_or_default();
        reason.trim_end_matches('.').to_lowercase()
    })
}

/// A span of time in which the clocks of a zone are not changed. All in seconds.
#[derive(Clone, Copy, Debug)]
struct Stretch {
    /// Its first instant.
    from: i64,
    /// The first instant behind it.
    to: i64,
    /// How far clocks are ahead of UTC, and how far they were before it and will be after it.
    offset: i64,
    before: i64,
    after: i64,
}

/// Times of the calendar that are instants at one offset.
#[derive(Clone, Copy, Debug)]
struct Part {
    from: i64,
    to: i64,
    offset: i64,
}

impl Stretch {
    fn at(zone: &TimeZone, second: i64) -> Option<Self> {
        let at = |second| Timestamp::from_second(second).ok();
        let ahead = |second| Some(i64::from(zone.to_offset(at(second)?).seconds()));
        let offset = ahead(second)?;
        let begun = zone.preceding(at(second + 1)?).next();
        let ended = zone.following(at(second)?).next();
        let from = begun.map(|change| change.timestamp().as_second());
        let to = ended.map(|change| change.timestamp().as_second());
        Some(Self {
            from: from.unwrap_or(-CLOCKS_APART_MAX),
            to: to.unwrap_or(Timestamp::MAX.as_second() - CLOCKS_APART_MAX),
            offset,
            before: from.and_then(|from| ahead(from - 1)).unwrap_or(offset),
            after: to.and_then(ahead).unwrap_or(offset),
        })
    }

    /// The times that clocks show in it, but for those that count elsewhere.
    fn own(self, change: ClockChange) -> Part {
        let Self { from, to, offset, before, after } = self;
        let (mut first, mut end) = (from + offset, to + offset);
        if change.repeated == Repeated::First {
            first = first.max(from + before);
        }
        if change.repeated == Repeated::Last {
            end = end.min(to + after);
        }
        Part { from: first, to: end, offset }
    }

    /// The times that clocks skipped when it began: as many seconds later they show others.
    fn moved(self, change: ClockChange) -> Option<Part> {
        let Self { from, offset, before, .. } = self;
        let part = Part { from: from + before, to: from + offset, offset: before };
        (change.moves_skipped && before < offset).then_some(part)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHANGE: ClockChange = ClockChange { moves_skipped: true, repeated: Repeated::First };

    fn refusal(text: &str) -> String {
        Cron::read(text, Dialect::Posix).unwrap_err().to_string()
    }

    #[test]
    fn says_which_field_makes_no_sense() {
        for text in ["", "* * * *", "* * * * * * * *"] {
            assert!(refusal(text).starts_with("a cron pattern must have 5 fields"), "{text}");
        }
        assert!(refusal("61 * * * *").starts_with("invalid minute \"61\": "));
        assert!(refusal("0 0 2 L-3 * *").starts_with("invalid day \"L-3\": "));
        assert!(refusal("30 , * * *").starts_with("invalid hour \",\": "));
        assert!(refusal("0 2 * * TOD").starts_with("invalid weekday \"TOD\": "));
        assert!(Cron::read("0 2 * * *", Dialect::Quartz).is_err(), "it has no seconds");
        assert!(Cron::read("0 2 * JUL-SEP *", Dialect::Posix).is_ok());
    }

    /// By the calendar on the wall.
    #[test]
    fn finds_days_by_their_place_in_the_month_and_weekdays_by_their_dialect() {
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
            ("0 9 * * 1", Posix, "2026-11-03", "2026-11-09T09:00"), // Monday
            ("0 0 9 ? * 1", Quartz, "2026-11-03", "2026-11-08T09:00"), // Sunday
            ("0 0 9 ? * 6#3", Quartz, "2026-11-01", "2026-11-20T09:00"), // Friday
        ] {
            let cron = Cron::read(pattern, dialect).unwrap();
            assert_eq!(cron.next(at(after), &utc, CHANGE), Some(at(first)), "{pattern}");
        }
    }

    #[test]
    fn finds_nothing_where_there_is_nothing() {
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
