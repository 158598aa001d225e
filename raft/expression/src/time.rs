//! Dates and date-times in expressions.
//!
//! Both are strings: a date is `2026-02-28`, and a date-time is `2026-02-28T02:30:00+01:00` in the
//! run's time zone. They serialize and print without conversion, and a `date` parameter is the same
//! as a filter's result. Comparisons read them as instants.
//!
//! Days and longer units use calendar arithmetic, while hours and shorter units use elapsed time:
//! the day on which daylight saving time starts has 23 hours.

use std::borrow::Cow;
use std::sync::LazyLock;

use jiff::civil::{Date, DateTime, Time, Weekday};
use jiff::fmt::temporal::{DateTimeParser, Pieces};
use jiff::tz::{Offset, TimeZone, TimeZoneDatabase};
use jiff::{Span, Timestamp, ZonedDateTime};

/// The default time zone.
pub const ZONE_DEFAULT: &str = "UTC";

/// The bundled time zone database. The system's database could differ between nodes.
static ZONES: LazyLock<TimeZoneDatabase> = LazyLock::new(TimeZoneDatabase::bundled);

static PARSER: DateTimeParser = DateTimeParser::new();

/// A time zone from the bundled database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Zone(pub(crate) TimeZone);

impl Zone {
    /// Looks up a zone by its IANA name, such as `Europe/Paris`.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        if name == ZONE_DEFAULT {
            return Some(Self::default());
        }
        ZONES.get(name).ok().map(Self)
    }

    /// The zone with the fixed offset that a date-time names.
    pub(crate) fn of_offset_in(text: &str) -> Option<Self> {
        let offset = Pieces::parse(&*with_joined_offset(text.trim())).ok()?.to_numeric_offset()?;
        Some(Self(TimeZone::fixed(offset)))
    }

    /// Formats Unix milliseconds as a date-time in this zone.
    #[must_use]
    pub fn date_time(&self, unix_ms: u64) -> String {
        let ms = i64::try_from(unix_ms).unwrap_or(i64::MAX);
        let instant = Timestamp::from_millisecond(ms).unwrap_or(Timestamp::MAX);
        Moment::Instant(instant.to_zoned_datetime(self.0.clone())).to_string()
    }

    /// Parses a date or a date-time into Unix milliseconds. A date means the start of that day, and
    /// a date-time without an offset is in this zone. Returns `None` if it is invalid or before
    /// 1970.
    #[must_use]
    pub fn unix_ms(&self, text: &str) -> Option<u64> {
        let instant = Moment::read(text, self)?.begin(self)?;
        u64::try_from(instant.timestamp().as_millisecond()).ok()
    }

    /// Like [`unix_ms`](Self::unix_ms), but a date means the last millisecond of that day.
    #[must_use]
    pub fn end_unix_ms(&self, text: &str) -> Option<u64> {
        match Moment::read(text, self)? {
            Moment::Instant(_) => self.unix_ms(text),
            Moment::Day(day) => self.unix_ms(&day.tomorrow().ok()?.to_string())?.checked_sub(1),
        }
    }

    /// The zone's next offset transition after `unix_ms`, if any. Both are Unix milliseconds.
    #[must_use]
    pub fn next_change(&self, unix_ms: u64) -> Option<u64> {
        let instant = Timestamp::from_millisecond(i64::try_from(unix_ms).ok()?).ok()?;
        let change = self.0.following(instant).next()?;
        u64::try_from(change.timestamp().as_millisecond()).ok()
    }

    /// Resolves a time of day such as `06:00` on the day that contains `unix_ms`. Returns `None` if
    /// `text` is invalid. A time skipped by a clock change shifts forward by the length of the gap.
    #[must_use]
    pub fn time_of_day(&self, text: &str, unix_ms: u64) -> Option<u64> {
        let text = text.trim();
        // The parser would also accept a date-time and silently drop its date.
        let is_time = text.contains(':') && text.bytes().all(|b| b.is_ascii_digit() || b == b':');
        let time: Time = is_time.then(|| PARSER.parse_time(text).ok())??;
        let instant = Timestamp::from_millisecond(i64::try_from(unix_ms).ok()?).ok()?;
        let day = instant.to_zoned_datetime(self.0.clone()).date();
        let found = day.to_datetime(time).to_zoned_datetime(self.0.clone()).ok()?;
        u64::try_from(found.timestamp().as_millisecond()).ok()
    }
}

impl Default for Zone {
    fn default() -> Self {
        Self(TimeZone::UTC)
    }
}

/// Parses and normalizes a date: `20260228` becomes `2026-02-28`.
#[must_use]
pub fn read_date(text: &str) -> Option<String> {
    match Moment::read(text, &Zone::default())? {
        Moment::Day(day) => Some(day.to_string()),
        Moment::Instant(_) => None,
    }
}

/// Parses a date-time and normalizes it to `zone`. A date-time without an offset is in `zone`.
#[must_use]
pub fn read_date_time(text: &str, zone: &Zone) -> Option<String> {
    match Moment::read(text, zone)? {
        Moment::Day(_) => None,
        instant @ Moment::Instant(_) => Some(instant.to_string()),
    }
}

/// Git and several databases put a space before the offset, or write `UTC`.
fn with_joined_offset(text: &str) -> Cow<'_, str> {
    match text.rsplit_once(' ') {
        Some((time, "UTC")) => format!("{time}Z").into(),
        Some((time, offset)) if offset.starts_with(['+', '-']) => format!("{time}{offset}").into(),
        Some(_) | None => text.into(),
    }
}

/// A parsed date or date-time.
#[derive(Clone, Debug)]
pub(crate) enum Moment {
    /// A date.
    Day(Date),
    /// A date-time in the run's time zone.
    Instant(ZonedDateTime),
}

/// A calendar period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Period {
    /// A week that starts on the given day, from 1 (Monday) to 7.
    Week(i8),
    Month,
    Quarter,
    Year,
}

impl Moment {
    pub(crate) fn read(text: &str, zone: &Zone) -> Option<Self> {
        let text = text.trim();
        if !text.contains(['T', 't', ' ', ':']) {
            return PARSER.parse_date(text).ok().map(Self::Day);
        }
        let instant = match PARSER.parse_timestamp(&*with_joined_offset(text)) {
            Ok(instant) => instant.to_zoned_datetime(zone.0.clone()),
            Err(_) => {
                let civil: DateTime = PARSER.parse_datetime(text).ok()?;
                civil.to_zoned_datetime(zone.0.clone()).ok()?
            }
        };
        Some(Self::Instant(instant))
    }

    pub(crate) fn day(&self) -> Date {
        match self {
            Self::Day(day) => *day,
            Self::Instant(instant) => instant.date(),
        }
    }

    /// The date-time itself, or the start of the day, which is not always midnight.
    pub(crate) fn begin(self, zone: &Zone) -> Option<ZonedDateTime> {
        match self {
            Self::Day(day) => day.to_zoned_datetime(zone.0.clone()).ok()?.start_of_day().ok(),
            Self::Instant(instant) => Some(instant),
        }
    }

    /// Converts from the zone `from` to `zone`.
    pub(crate) fn within(self, from: &Zone, zone: &Zone) -> Option<ZonedDateTime> {
        Some(self.begin(from)?.with_time_zone(zone.0.clone()))
    }

    /// Adds a span. A date stays a date unless the span has hours, minutes or seconds.
    pub(crate) fn plus(self, span: Span, zone: &Zone) -> Option<Self> {
        let has_time_units =
            span.get_hours() != 0 || span.get_minutes() != 0 || span.get_seconds() != 0;
        match self {
            Self::Day(day) if !has_time_units => day.checked_add(span).ok().map(Self::Day),
            Self::Day(_) | Self::Instant(_) => {
                self.begin(zone)?.checked_add(span).ok().map(Self::Instant)
            }
        }
    }
}

impl std::fmt::Display for Moment {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Day(day) => day.fmt(f),
            Self::Instant(instant) if instant.offset() == Offset::UTC => {
                write!(f, "{}Z", instant.datetime())
            }
            Self::Instant(instant) => {
                instant.timestamp().display_with_offset(instant.offset()).fmt(f)
            }
        }
    }
}

impl Period {
    /// The first day of the period that contains `day`.
    pub(crate) fn first(self, day: Date) -> Option<Date> {
        match self {
            Self::Week(start) => {
                let start = Weekday::from_monday_one_offset(start).ok()?;
                day.checked_sub(Span::new().days(day.weekday().since(start))).ok()
            }
            Self::Month => Some(day.first_of_month()),
            Self::Quarter => Date::new(day.year(), (day.month() - 1) / 3 * 3 + 1, 1).ok(),
            Self::Year => Some(day.first_of_year()),
        }
    }

    /// The last day of the period that contains `day`.
    pub(crate) fn last(self, day: Date) -> Option<Date> {
        let length = match self {
            Self::Week(_) => Span::new().days(7),
            Self::Month => Span::new().months(1),
            Self::Quarter => Span::new().months(3),
            Self::Year => Span::new().years(1),
        };
        self.first(day)?.checked_add(length).ok()?.yesterday().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_next_offset_transition() {
        let zone = Zone::named("Europe/Paris").unwrap();
        let change = zone.next_change(zone.unix_ms("2026-12-21").unwrap()).unwrap();
        assert_eq!(zone.date_time(change), "2027-03-28T03:00:00+02:00");
        assert_eq!(Zone::default().next_change(0), None);
    }

    #[test]
    fn resolves_time_of_day_on_given_date() {
        let zone = Zone::named("Europe/Paris").unwrap();
        let at = |time| {
            let found = zone.time_of_day(time, zone.unix_ms("2026-03-29T12:00").unwrap());
            found.map(|ms| zone.date_time(ms))
        };
        assert_eq!(at("06:00").as_deref(), Some("2026-03-29T06:00:00+02:00"));
        assert_eq!(at("02:30").as_deref(), Some("2026-03-29T03:30:00+02:00"));
        for text in ["", "soon", "10m", "25:00", "2026", "2026-03-29T06:00", "06:00Z"] {
            assert_eq!(at(text), None, "{text}");
        }
    }
}
