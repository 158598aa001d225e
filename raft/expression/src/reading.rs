//! Reads a number, a boolean or a time from text.

use jiff::civil::DateTime;
use jiff::tz::Offset;
use jiff::{SignedDuration, Timestamp};
use minijinja::value::{Value as Item, ValueKind};

use crate::time::{Moment, Zone};

/// Longer text is not read as a number or a boolean. The largest float has 309 digits.
const SCALAR_BYTES_MAX: usize = 400;

/// The most characters of a string quoted in an error.
const SHOWN_CHARS_MAX: usize = 40;

/// Returns the number or the boolean that a string spells.
pub(crate) fn scalar(text: &str) -> Option<Item> {
    let text = Some(text).filter(|text| text.len() <= SCALAR_BYTES_MAX)?.trim();
    let integer = text.parse::<i128>().ok().map(Item::from);
    let float = || text.parse::<f64>().ok().filter(|number| number.is_finite()).map(Item::from);
    integer.or_else(float).or_else(|| parse_bool(text).map(Item::from))
}

/// Parses a boolean in any case, because Python prints `True`.
pub(crate) fn parse_bool(text: &str) -> Option<bool> {
    let is = |word: &str| text.trim().eq_ignore_ascii_case(word);
    (is("true") || is("false")).then(|| is("true"))
}

pub(crate) fn is_scalar(value: &Item) -> bool {
    matches!(value.kind(), ValueKind::Number | ValueKind::Bool)
}

pub(crate) fn is_sequence(value: &Item) -> bool {
    matches!(value.kind(), ValueKind::Seq | ValueKind::Iterable)
}

/// Whether a string is a date, or a date with a time after it. It may still be invalid.
pub(crate) fn looks_like_time(text: &str) -> bool {
    starts_like(text.trim(), "0000-00-00") && (text.trim().len() == 10 || has_time_of_day(text))
}

fn has_time_of_day(text: &str) -> bool {
    ["0000-00-00T00:00", "0000-00-00 00:00"].iter().any(|shape| starts_like(text.trim(), shape))
}

fn starts_like(text: &str, shape: &str) -> bool {
    let fits = |(byte, wanted): (u8, u8)| byte == wanted || wanted == b'0' && byte.is_ascii_digit();
    text.len() >= shape.len() && text.bytes().zip(shape.bytes()).all(fits)
}

/// Reads a date or a time as the time since 1970. A date is the start of its day.
pub(crate) fn instant(text: &str, zone: &Zone) -> Option<SignedDuration> {
    let begin = Moment::read(text, zone).and_then(|moment| moment.begin(zone));
    begin.map(|at| at.timestamp().as_duration()).or_else(|| on_last_days(text, zone))
}

/// Tables end an open period at `9999-12-31`, which is after the last instant of the time library.
fn on_last_days(text: &str, zone: &Zone) -> Option<SignedDuration> {
    let local = text.trim().trim_end_matches('Z').trim_end_matches(" UTC");
    let is_utc = local.len() < text.trim().len();
    let zone = Zone::of_offset_in(text)
        .or_else(|| is_utc.then(Zone::default))
        .unwrap_or_else(|| zone.clone());
    let time: DateTime = local.parse().ok()?;
    let since = time.duration_since(Offset::UTC.to_datetime(Timestamp::UNIX_EPOCH));
    since.checked_sub(zone.0.to_offset(Timestamp::MAX).duration_since(Offset::UTC))
}

/// Quotes the start of a string for an error.
pub(crate) fn shown(value: &Item) -> String {
    let text: String = value.as_str().unwrap_or_default().chars().take(SHOWN_CHARS_MAX).collect();
    format!("{text:?}")
}
