//! Dates and times in ISO 8601.
//!
//! Databases guess at other spellings, and drop the parts that a column cannot hold. So a copy
//! parses each value itself.

use jiff::SignedDuration;
use jiff::civil::{Date, DateTime, Time};

use super::number::is_digits;

/// A date with a time of day, which is midnight if the text has none.
pub(crate) struct Moment {
    pub(super) civil: DateTime,
    /// Seconds east of UTC.
    pub(crate) offset: Option<i64>,
}

impl Moment {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (date, rest) = text.split_at_checked(10)?;
        let date = date.parse::<Date>().ok().filter(|_| date.as_bytes()[4] == b'-')?;
        if rest.is_empty() {
            return Some(Self { civil: date.into(), offset: None });
        }
        let rest = rest.strip_prefix(['T', ' '])?;
        let (time, zone) = rest.split_at(rest.find(['+', '-', 'Z', 'U']).unwrap_or(rest.len()));
        let offset = if zone.is_empty() { None } else { Some(offset(zone)?) };
        Some(Self { civil: date.to_datetime(time_of_day(time.trim())?), offset })
    }

    /// Writes the date and the time, in UTC if there is an offset.
    pub(crate) fn text(&self) -> Option<String> {
        self.in_utc().map(|civil| format!("{} {}", civil.date(), civil.time()))
    }

    pub(super) fn in_utc(&self) -> Option<DateTime> {
        self.civil.checked_sub(SignedDuration::from_secs(self.offset.unwrap_or(0))).ok()
    }
}

/// Parses a time such as `9:30`, `21:30:05.25` or `9:30 PM`.
pub(crate) fn time_of_day(text: &str) -> Option<Time> {
    if let [_, _, b':', _, _, b':', b'0'..=b'5', rest @ ..] = text.as_bytes()
        && rest.iter().all(|byte| matches!(byte, b'0'..=b'9' | b'.'))
    {
        return text.parse().ok();
    }
    let (clock, half) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let (hour, rest) = clock.trim_end().split_once(':')?;
    let hour: u8 = hour.parse().ok()?;
    let hour = match half {
        "" => hour,
        "AM" | "am" if hour <= 12 => hour % 12,
        "PM" | "pm" if hour <= 12 => hour % 12 + 12,
        _ => return None,
    };
    // The library would ignore an offset, and turn a leap second into the second before it.
    if rest.contains(['+', '-', '[']) || rest.contains(":60") {
        return None;
    }
    format!("{hour:02}:{rest}").parse().ok()
}

pub(super) fn offset(zone: &str) -> Option<i64> {
    if matches!(zone, "Z" | "UTC") {
        return Some(0);
    }
    let digits = zone.strip_prefix(['+', '-'])?.replace(':', "");
    if !is_digits(&digits) || ![2, 4, 6].contains(&digits.len()) {
        return None;
    }
    let packed: i64 = format!("{digits:0<6}").parse().ok()?;
    let (hours, minutes, seconds) = (packed / 10_000, packed / 100 % 100, packed % 100);
    let sign = if zone.starts_with('-') { -1 } else { 1 };
    (hours < 24 && minutes < 60 && seconds < 60)
        .then_some(sign * (hours * 3_600 + minutes * 60 + seconds))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_with_an_offset_become_utc() {
        let read = |text| Moment::parse(text)?.text();
        for (text, expected) in [
            ("2026-01-02", "2026-01-02 00:00:00"),
            ("2026-01-02T01:30:00.250+05:30", "2026-01-01 20:00:00.25"),
            ("2026-01-02 12:05 AM", "2026-01-02 00:05:00"),
            ("9999-12-31 23:59:59 UTC", "9999-12-31 23:59:59"),
        ] {
            assert_eq!(read(text).as_deref(), Some(expected));
        }
        for text in ["today", "01/02/2026", "2026-02-30", "2026-01-02 10:00 CET", "2026-01-02 BC"] {
            assert_eq!(read(text), None, "{text}");
        }
    }
}
