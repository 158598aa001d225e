//! The typed values that a string can stand for.
//!
//! A string is *stated* text if the author has quoted it or passed it through `string`. Any other
//! string is *loose*: it came from outside, where everything is text. The engine's flag for safe
//! HTML carries the mark, because no other flag survives in lists and variables.

use std::cmp::Ordering;

use jiff::civil::DateTime;
use jiff::tz::Offset;
use jiff::{SignedDuration, Timestamp};
use minijinja::value::{Serde, Value as Item, ValueKind};
use minijinja::{Error, State};

use super::doubt::Doubt;
use super::invalid;
use crate::context::ZONE;
use crate::sandbox;
use crate::time::{Moment, Zone};

/// Longer text is not read as a number or a boolean. The largest float has 309 digits.
const SCALAR_BYTES_MAX: usize = 400;

/// The most characters of a string quoted in an error.
const SHOWN_CHARS_MAX: usize = 40;

/// Bytes of JSON whose parsing counts as one visit.
const JSON_BYTES_PER_VISIT: usize = 8;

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

/// Returns the text of a string that is not stated.
pub(super) fn loose(value: &Item) -> Option<&str> {
    value.as_str().filter(|_| !value.is_safe())
}

/// Converts a string, stated or not, where only a number or a boolean makes sense.
pub(super) fn converted(value: &Item) -> Item {
    value.as_str().and_then(scalar).unwrap_or_else(|| value.clone())
}

/// Marks a string as stated text, if it could be read as something else.
pub(crate) fn stated(text: &str) -> Item {
    if looks_typed(text) { Item::from_safe_string(text.to_owned()) } else { Item::from(text) }
}

pub(super) fn looks_typed(text: &str) -> bool {
    starts_with_digit(text)
        || looks_like_time(text)
        || looks_like_list(text)
        || looks_like_tree(text)
        || scalar(text).is_some()
}

fn looks_like_list(text: &str) -> bool {
    text.starts_with('[') && text.trim_end().ends_with(']')
}

/// Whether a string is a map in JSON, or a map or a list of strings as Python prints it.
fn looks_like_tree(text: &str) -> bool {
    ["{\"", "{'", "['", "{}"].iter().any(|start| text.starts_with(start))
        && text.trim_end().ends_with(['}', ']'])
}

fn starts_with_digit(text: &str) -> bool {
    text.starts_with(|char: char| char.is_ascii_digit())
}

/// Orders strings such as `9:30` and `10:15` by the first numbers in which they differ.
pub(super) fn order_by_numbers(texts: [&str; 2]) -> Option<Ordering> {
    let is_alike = |a: &u8, b: &u8| a.is_ascii_digit() == b.is_ascii_digit();
    let [left, right] = texts.map(|text| text.as_bytes().chunk_by(is_alike));
    let (left, right) = left.zip(right).find(|(left, right)| left != right)?;
    let [left, right] = [left, right].map(|run| str::from_utf8(run).ok()?.parse::<u128>().ok());
    Some(left?.cmp(&right?))
        .filter(|order| order.is_ne() && texts.into_iter().all(starts_with_digit))
}

/// Returns the list that a string holds as JSON.
pub(super) fn list(state: &mut State<'_, '_>, text: &str) -> Result<Option<Item>, Error> {
    if !looks_like_list(text) {
        return Ok(None);
    }
    sandbox::visit(state, text.len() / JSON_BYTES_PER_VISIT)?;
    Ok(crate::parse_json(text).ok().map(|value| Item::from(Serde(value))))
}

/// Fails for a list in JSON, where an operation would take its characters for the items.
pub(super) fn refuse_list(state: &mut State<'_, '_>, value: &Item) -> Result<(), Error> {
    let error = match loose(value).map(|text| list(state, text)).transpose()?.flatten() {
        Some(_) => doubtful_list(value),
        None if loose(value).is_some_and(looks_like_tree) => invalid(format!(
            "{} is text that looks like a map or a list; print it as JSON and add `| from_json`, \
             or add `| string` for the text",
            shown(value)
        )),
        None => return Ok(()),
    };
    Doubt::Type.settle(state, error)
}

pub(super) fn doubtful_list(value: &Item) -> Error {
    invalid(format!(
        "{} is text that looks like a list; add `| from_json` for the list, or `| string` for \
         the text",
        shown(value)
    ))
}

/// Whether a string is a date, or a date with a time after it. It may still be invalid.
pub(crate) fn looks_like_time(text: &str) -> bool {
    starts_like(text.trim(), "0000-00-00") && (text.trim().len() == 10 || has_time_of_day(text))
}

pub(super) fn has_time_of_day(text: &str) -> bool {
    ["0000-00-00T00:00", "0000-00-00 00:00"].iter().any(|shape| starts_like(text.trim(), shape))
}

/// Whether a string is a date such as `01.03.2026`, whose order as text is not its order in time.
pub(super) fn has_year_last(text: &str) -> bool {
    ["00.00.0000", "00/00/0000", "00-00-0000"].iter().any(|shape| starts_like(text.trim(), shape))
}

/// Whether a string is empty, or is a time that ends before its minutes.
pub(super) fn starts_time(text: &str) -> bool {
    let is_start = |shape: &str| shape.get(..text.len()).is_some_and(|it| starts_like(text, it));
    is_start("0000-00-00T00")
}

fn starts_like(text: &str, shape: &str) -> bool {
    let fits = |(byte, wanted): (u8, u8)| byte == wanted || wanted == b'0' && byte.is_ascii_digit();
    text.len() >= shape.len() && text.bytes().zip(shape.bytes()).all(fits)
}

/// The zone of the dates and times that name none. Outside a run, they follow their neighbours.
pub(crate) fn zone<'t>(state: &State<'_, '_>, mut texts: impl Iterator<Item = &'t str>) -> Zone {
    let of_run = state.lookup(ZONE).and_then(|zone| zone.downcast_object_ref::<Zone>().cloned());
    of_run.or_else(|| texts.find_map(Zone::of_offset_in)).unwrap_or_default()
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

pub(super) fn invalid_time(value: &Item) -> Error {
    invalid(format!(
        "cannot order {}: it is not a valid time; write it as 2026-02-28T02:30:00+01:00, or add \
         `| string` to order it as text",
        shown(value)
    ))
}

/// Quotes the start of a string for an error.
pub(crate) fn shown(value: &Item) -> String {
    let text: String = value.as_str().unwrap_or_default().chars().take(SHOWN_CHARS_MAX).collect();
    format!("{text:?}")
}
