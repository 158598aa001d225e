//! Fails a converted expression on text with two readings, on which the old rules failed too.
//!
//! The conversion gives such text the reading of text. Without the guard, the count `0` would be
//! true, and the list `[]` would have a length of 2.

use minijinja::Error;
use minijinja::value::Value as Item;
use serde_json::Value;

use super::{invalid, word};
use crate::reading::{scalar, shown};

/// `value | _as_text(use, wanted)`. Only the conversion writes it; a file cannot.
pub(in crate::checked) const GUARD: &str = "_as_text";

pub(super) fn as_text(value: &Item, arguments: &[Item]) -> Result<Item, Error> {
    let (Some(text), [usage, rest @ ..]) = (value.as_str().map(str::trim), arguments) else {
        return Ok(value.clone());
    };
    let as_list = "`| from_json` for the list, or `| string` for the text";
    let filters = match (word(usage), rest) {
        ("test", _) if matches!(text, "[]" | "{}") => as_list,
        ("test", _) if scalar(text).is_some_and(|it| it.is_number() && !it.is_true()) => {
            "`| float` for the number, or `| string` for the text"
        }
        ("parts" | "join", _) if looks_like_tree(text) => as_list,
        ("join", _) if text.contains(',') => "`| split(',')` for its items",
        ("in", [wanted]) if finds_otherwise(text, wanted) => {
            "`| from_json` or `| split(',')` for its items, or `| string` for the text"
        }
        _ => return Ok(value.clone()),
    };
    Err(invalid(format!("{} has two readings; add {filters}", shown(value))))
}

fn items(text: &str) -> Option<Vec<Value>> {
    let Ok(Value::Array(items)) = crate::parse_json(text) else { return None };
    Some(items)
}

/// Whether text is a list or a map, in JSON or as Python prints it.
fn looks_like_tree(text: &str) -> bool {
    ["{\"", "{'", "['", "{}"].iter().any(|start| text.starts_with(start))
        && text.ends_with(['}', ']'])
        || items(text).is_some()
}

/// Whether a search among the items, or among the numbers in the text, has another answer than a
/// search in the text.
fn finds_otherwise(text: &str, wanted: &Item) -> bool {
    let (part, is_digit) = (wanted.to_string(), |it: char| it.is_ascii_digit());
    let is_wanted = |item: &Value| match item.as_str() {
        Some(item) => item == part,
        None => serde_json::to_string(item).is_ok_and(|item| item == part),
    };
    let is_whole = |(at, _): (usize, &str)| {
        !text[..at].ends_with(is_digit) && !text[at + part.len()..].starts_with(is_digit)
    };
    text.contains(&part)
        != match items(text) {
            Some(items) => items.iter().any(is_wanted),
            None if wanted.is_number() => text.match_indices(&part).any(is_whole),
            None => text.contains(&part),
        }
}
