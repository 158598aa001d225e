//! Wire formats for time: RFC 3339 timestamps, and durations with units.

use std::fmt;
use std::str::FromStr;
use std::sync::{PoisonError, RwLock};
use std::time::Duration;

use jiff::Timestamp;
use jiff::civil::{Date, DateTime};
use jiff::tz::{TimeZone, TimeZoneDatabase};
use quorate_model::{DurationMs, UnixMs};
use serde::{Deserialize, Serialize};

type Clock = Box<dyn Fn() -> UnixMs + Send + Sync>;

static CLOCK: RwLock<Option<Clock>> = RwLock::new(None);

/// Returns the time zone of this process.
#[must_use]
pub fn host_zone() -> TimeZone {
    zone_of_tz(std::env::var("TZ").ok().as_deref())
}

/// Resolves `TZ` as libc does: a zone name, a file or a POSIX rule, and `/etc/localtime` if unset.
/// Falls back to UTC.
///
/// jiff's system zone support stays off, so that no date of a run can depend on the host's zone data.
#[must_use]
pub fn zone_of_tz(tz: Option<&str>) -> TimeZone {
    let tz = tz.unwrap_or("/etc/localtime").trim_start_matches(':');
    let zone = if tz.starts_with('/') {
        std::fs::read(tz).ok().and_then(|bytes| TimeZone::tzif(tz, &bytes).ok())
    } else {
        TimeZoneDatabase::bundled().get(tz).or_else(|_| TimeZone::posix(tz)).ok()
    };
    zone.unwrap_or(TimeZone::UTC)
}

/// Returns the current time: the cluster's on a server, and otherwise this machine's.
pub fn now() -> UnixMs {
    match &*CLOCK.read().unwrap_or_else(PoisonError::into_inner) {
        Some(clock) => clock(),
        None => UnixMs(u64::try_from(Timestamp::now().as_millisecond()).unwrap_or(0)),
    }
}

/// Makes [`now`] read `clock` in this process. A server passes the cluster's time, so that a wrong
/// clock of its own expires no token and dates no run.
pub fn use_clock(clock: impl Fn() -> UnixMs + Send + Sync + 'static) {
    *CLOCK.write().unwrap_or_else(PoisonError::into_inner) = Some(Box::new(clock));
}

/// A UTC timestamp with millisecond precision, such as `2026-11-20T09:30:00.123Z`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Time(pub UnixMs);

#[cfg(feature = "schema")]
quorate_model::scalar_schema!(Time as String, "format": "date-time");

impl Time {
    /// Returns the time elapsed since `earlier`, or zero if `earlier` is later.
    #[must_use]
    pub fn since(self, earlier: Self) -> Span {
        Span(self.0.since(earlier.0))
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = i64::try_from(self.0.0).unwrap_or(i64::MAX);
        let instant = Timestamp::from_millisecond(ms).unwrap_or(Timestamp::MAX);
        write!(f, "{instant:.3}")
    }
}

/// Error from parsing a [`Time`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid timestamp {0:?}; use a format like 2026-11-20T09:30:00Z")]
pub struct TimeError(String);

impl FromStr for Time {
    type Err = TimeError;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let error = || TimeError(text.to_owned());
        let instant: Timestamp = text.parse().map_err(|_| error())?;
        let ms = u64::try_from(instant.as_millisecond()).map_err(|_| error())?;
        Ok(Self(UnixMs(ms)))
    }
}

impl TryFrom<String> for Time {
    type Error = TimeError;
    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<Time> for String {
    fn from(time: Time) -> Self {
        time.to_string()
    }
}

/// A range of time that includes its start and excludes its end. Either may be open.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TimeRange {
    /// The first instant in the range.
    pub start: Option<Time>,
    /// The first instant after the range.
    pub end: Option<Time>,
}

/// Error from parsing a [`TimeRange`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TimeRangeError {
    /// A bound is neither a date nor a time.
    #[error("invalid date {0:?}; use a format like 2026-11-01 or 2026-11-01T09:30")]
    Invalid(String),
    /// The first bound is later than the second.
    #[error("the date range starts at {0}, which is after its end at {1}; swap the dates")]
    Reversed(String, String),
}

impl TimeRange {
    /// Parses bounds that a user typed. Both are inclusive, and a date stands for the whole day.
    /// A bound without a UTC offset is in `zone`.
    ///
    /// # Errors
    ///
    /// If a bound is invalid, or `from` is after `to`.
    pub fn parse(
        from: Option<&str>,
        to: Option<&str>,
        zone: &TimeZone,
    ) -> Result<Self, TimeRangeError> {
        let read = |text: &str| {
            bounds(text.trim(), zone).ok_or_else(|| TimeRangeError::Invalid(text.to_owned()))
        };
        let start = from.map(read).transpose()?.map(|(start, _)| start);
        let end = to.map(read).transpose()?.map(|(_, end)| end);
        if let (Some(from), Some(to)) = (from, to)
            && start >= end
        {
            return Err(TimeRangeError::Reversed(from.to_owned(), to.to_owned()));
        }
        // No run has a time before 1970.
        let time = |ms: i64| Time(UnixMs(u64::try_from(ms).unwrap_or(0)));
        Ok(Self { start: start.map(time), end: end.map(time) })
    }
}

/// Returns the first Unix millisecond of a day or an instant, and the first one after it.
fn bounds(text: &str, zone: &TimeZone) -> Option<(i64, i64)> {
    let instant = |local: DateTime| zone.to_timestamp(local).ok().map(Timestamp::as_millisecond);
    if !text.contains(['T', 't', ' ', ':']) {
        let day: Date = text.parse().ok()?;
        return instant(day.into()).zip(instant(day.tomorrow().ok()?.into()));
    }
    let ms = match text.parse::<Timestamp>() {
        Ok(at) => at.as_millisecond(),
        // The parser would ignore a zone in brackets.
        Err(_) if text.contains('[') => return None,
        Err(_) => instant(text.parse().ok()?)?,
    };
    Some((ms, ms + 1))
}

/// A duration with units, such as `90ms`, `1.5s`, `2m30s` or `1h`. Parsing also accepts days and
/// weeks (`2d`, `1w`), where a day is 24 hours.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Span(pub DurationMs);

#[cfg(feature = "schema")]
quorate_model::scalar_schema!(Span as String, "pattern": "^[0-9]{1,4}(ms|s|m|h)$");

impl Span {
    /// Converts to a [`Duration`].
    #[must_use]
    pub fn duration(self) -> Duration {
        Duration::from_millis(self.0.0)
    }
}

impl From<Duration> for Span {
    fn from(duration: Duration) -> Self {
        Self(DurationMs(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)))
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = self.0.0;
        if ms < 1_000 {
            return write!(f, "{ms}ms");
        }
        let (hours, minutes, ms) = (ms / 3_600_000, ms / 60_000 % 60, ms % 60_000);
        if hours > 0 {
            write!(f, "{hours}h")?;
        }
        if minutes > 0 {
            write!(f, "{minutes}m")?;
        }
        match (ms / 1_000, ms % 1_000) {
            (0, 0) => Ok(()),
            (seconds, 0) => write!(f, "{seconds}s"),
            (seconds, rest) => {
                let rest = format!("{rest:03}");
                write!(f, "{seconds}.{}s", rest.trim_end_matches('0'))
            }
        }
    }
}

/// Error from parsing a [`Span`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid duration {0:?}; use a number with a unit, such as 500ms, 30s, 1h30m or 2d")]
pub struct SpanError(String);

impl FromStr for Span {
    type Err = SpanError;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        quorate_spec::parse_duration(text).map(Self).ok_or_else(|| SpanError(text.to_owned()))
    }
}

/// Formats a duration in at most two units and seven characters, for easy comparison.
#[must_use]
pub fn brief(span_ms: u64) -> String {
    let seconds = span_ms / 1_000;
    match seconds {
        0 => format!("{span_ms}ms"),
        1..=9 => format!("{}.{}s", seconds, span_ms % 1_000 / 100),
        10..=59 => format!("{seconds}s"),
        60..=3_599 => two(seconds / 60, 'm', seconds % 60, 's'),
        3_600..=86_399 => two(seconds / 3_600, 'h', seconds / 60 % 60, 'm'),
        86_400.. => two(seconds / 86_400, 'd', seconds / 3_600 % 24, 'h'),
    }
}

fn two(great: u64, great_unit: char, small: u64, small_unit: char) -> String {
    if small == 0 {
        format!("{great}{great_unit}")
    } else {
        format!("{great}{great_unit}{small}{small_unit}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamp_has_millisecond_precision() {
        let time = Time(UnixMs(1_795_167_000_000));
        assert_eq!(time.to_string(), "2026-11-20T09:30:00.000Z");
        assert_eq!("2026-11-20T10:30:00+01:00".parse(), Ok(time));
        assert_eq!(Time(UnixMs(u64::MAX)).to_string(), "9999-12-30T22:00:00.999Z");
        assert!("yesterday".parse::<Time>().is_err());
        assert!("1969-12-31T23:59:59Z".parse::<Time>().is_err());
    }

    #[test]
    fn range_includes_whole_days_across_clock_changes() {
        let paris = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        // Clocks in this zone skip midnight.
        let havana = TimeZone::posix("CST5CDT,M3.2.0/0,M11.1.0/1").unwrap();
        for (zone, text, start, end) in [
            (&paris, "2026-03-29", "2026-03-28T23:00:00Z", "2026-03-29T22:00:00Z"),
            (&paris, "2026-10-25", "2026-10-24T22:00:00Z", "2026-10-25T23:00:00Z"),
            (&havana, "2026-03-08", "2026-03-08T05:00:00Z", "2026-03-09T04:00:00Z"),
            (&paris, "2026-07-01T09:30", "2026-07-01T07:30:00Z", "2026-07-01T07:30:00.001Z"),
            (&paris, "2026-07-01T09:30Z", "2026-07-01T09:30:00Z", "2026-07-01T09:30:00.001Z"),
            (&paris, "1970-01-01", "1970-01-01T00:00:00Z", "1970-01-01T23:00:00Z"),
        ] {
            let expected = TimeRange { start: start.parse().ok(), end: end.parse().ok() };
            assert_eq!(TimeRange::parse(Some(text), Some(text), zone), Ok(expected), "{text}");
        }
    }

    #[test]
    fn range_rejects_invalid_and_reversed_bounds() {
        let parse = |from, to| TimeRange::parse(from, to, &TimeZone::UTC);
        for text in ["", "yesterday", "2026-02-30", "09:30", "2026-07-01T09:30[Asia/Tokyo]"] {
            assert_eq!(parse(Some(text), None), Err(TimeRangeError::Invalid(text.to_owned())));
        }
        let reversed = parse(Some("2026-07-02"), Some("2026-07-01"));
        assert!(matches!(reversed, Err(TimeRangeError::Reversed(..))), "{reversed:?}");
        assert_eq!(parse(None, None), Ok(TimeRange::default()));
    }

    #[test]
    fn duration_round_trips() {
        let shown = |ms| Span(DurationMs(ms)).to_string();
        assert_eq!(shown(0), "0ms");
        assert_eq!(shown(90), "90ms");
        assert_eq!(shown(1_050), "1.05s");
        assert_eq!(shown(60_000), "1m");
        assert_eq!(shown(5_430_000), "1h30m30s");
        for ms in [0, 1, 999, 1_000, 1_001, 59_999, 61_234, 3_600_000, 86_400_001] {
            assert_eq!(shown(ms).parse(), Ok(Span(DurationMs(ms))));
        }
        for (text, days) in [("1d", 1), ("1w", 7), ("2d 24h", 3)] {
            assert_eq!(text.parse(), Ok(Span(DurationMs(days * 86_400_000))));
        }
        assert!("30".parse::<Span>().is_err());
        assert!("1mo".parse::<Span>().is_err());
        assert!("-30s".parse::<Span>().is_err());
    }

    #[test]
    fn brief_duration_has_at_most_two_units() {
        let shown = [0, 999, 1_000, 9_990, 12_345, 60_000, 61_000, 3_600_000, 100_000_000];
        let shown: Vec<_> = shown.into_iter().map(brief).collect();
        assert_eq!(shown, ["0ms", "999ms", "1.0s", "9.9s", "12s", "1m", "1m1s", "1h", "1d3h"]);
    }
}
