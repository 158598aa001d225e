//! Adds keys and words to the text of a file, and leaves the rest as it is.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::rc::Rc;

use serde_json::Value as Json;

use crate::document::{self, Node, Value};
use crate::edition::Keep;

/// How many characters before a word find its place in the source.
const ANCHOR_CHARS: usize = 5;

/// Where a key goes in a mapping.
#[derive(Clone, Copy)]
struct Opening {
    /// The offset of the first key, or of the closing brace.
    at: usize,
    is_flow: bool,
    is_empty: bool,
}

/// Applies the edits. Returns `None` if one has no place in the text.
pub(super) fn apply(text: &str, edits: &[Keep]) -> Option<String> {
    let root = document::read_unmerged(text).ok()?;
    let mut openings = HashMap::new();
    find_openings(text, &root, &mut HashMap::new(), &mut openings);
    let is_json = text[root.place.from..]
        .strip_prefix('{')
        .is_some_and(|it| it.trim_start().starts_with('"'));
    // An alias repeats the edits of its anchor.
    let (mut added, mut replaced) = (BTreeMap::<usize, Vec<String>>::new(), BTreeMap::new());
    let mut add = |at: usize, word: String| {
        let words = added.entry(at).or_default();
        words.extend((!words.contains(&word)).then_some(word));
    };
    for edit in edits {
        match edit {
            Keep::Key { place, shorthand: Some((own, value)), key, value: new } => {
                let first = || vec![entry(own, &Json::from(value.as_str()), is_json)];
                replaced
                    .entry((place.from, place.to))
                    .or_insert_with(first)
                    .push(entry(key, new, is_json));
            }
            Keep::Key { place, shorthand: None, key, value } => {
                let Opening { at, is_flow, is_empty } = *openings.get(&place.from)?;
                let column = text[..at].rsplit('\n').next()?.chars().count();
                let after = match (is_flow, is_empty) {
                    (true, true) => String::new(),
                    (true, false) => ", ".to_owned(),
                    (false, _) => format!("\n{:column$}", ""),
                };
                add(at, entry(key, value, is_json) + &after);
            }
            Keep::Word { place, before, word } => {
                let (start, _) = before.char_indices().rev().take(ANCHOR_CHARS).last()?;
                let (anchor, source) = (&before[start..], text.get(place.from..place.to)?);
                let (at, _) =
                    source.match_indices(anchor).nth(before.matches(anchor).count() - 1)?;
                add(place.from + at + anchor.len(), (*word).to_owned());
            }
            Keep::Nothing(_) => return None,
        }
    }
    let added = added.into_iter().map(|(at, words)| (at..at, words.concat()));
    let replaced = replaced.into_iter().map(|((from, to), mut entries): (_, Vec<String>)| {
        entries.dedup();
        (from..to, format!("{{{}}}", entries.join(", ")))
    });
    let mut all: Vec<(Range<usize>, String)> = added.chain(replaced).collect();
    all.sort_by_key(|(range, _)| (range.start, range.end));
    let (mut spliced, mut from) = (String::new(), 0);
    for (range, word) in all {
        spliced.extend([text.get(from..range.start)?, &word]);
        from = range.end;
    }
    Some(spliced + &text[from..])
}

/// Records the opening of each mapping by its offset. An alias has that of its anchor.
fn find_openings(
    text: &str,
    node: &Node<'_>,
    seen: &mut HashMap<usize, Opening>,
    openings: &mut HashMap<usize, Opening>,
) {
    match &node.value {
        Value::Scalar(_) => {}
        Value::List(items) => {
            items.iter().for_each(|item| find_openings(text, item, seen, openings))
        }
        Value::Map(entries) => {
            let (address, from) = (Rc::as_ptr(entries).addr(), node.place.from);
            let is_new = !seen.contains_key(&address);
            let opening = *seen.entry(address).or_insert_with(|| Opening {
                at: entries.first().map_or(from + 1, |(key, _)| key.place.from),
                is_flow: text[from..].starts_with('{'),
                is_empty: entries.is_empty(),
            });
            openings.insert(from, opening);
            for (_, value) in entries.iter().filter(|_| is_new) {
                find_openings(text, value, seen, openings);
            }
        }
    }
}

/// Writes `key: value` for a flow mapping or a block.
pub(crate) fn entry(key: &str, value: &Json, is_json: bool) -> String {
    if is_json { format!("\"{key}\": {value}") } else { format!("{key}: {}", yaml(value)) }
}

fn yaml(value: &Json) -> String {
    let is_plain = |text: &str| {
        let is_word = text.chars().all(|it| it.is_alphanumeric() || matches!(it, '_' | '/'));
        is_word
            && document::read(text)
                .is_ok_and(|it| matches!(it.value, Value::Scalar(it) if it.json().is_string()))
    };
    match value {
        Json::String(text) if is_plain(text) => text.clone(),
        Json::Array(items) => {
            format!("[{}]", items.iter().map(yaml).collect::<Vec<_>>().join(", "))
        }
        Json::Object(fields) => {
            let fields = fields.iter().map(|(key, value)| entry(key, value, false));
            format!("{{{}}}", fields.collect::<Vec<_>>().join(", "))
        }
        Json::Null | Json::Bool(_) | Json::Number(_) | Json::String(_) => value.to_string(),
    }
}
