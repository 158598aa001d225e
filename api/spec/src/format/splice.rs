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
enum Opening {
    /// Before the first key of a block, which is at this offset.
    Block(usize),
    /// Before the first key of a flow mapping. Its end may be inside a comment.
    FlowStart(usize),
    /// After the last value of a flow mapping on one line.
    FlowEnd(usize),
    /// Inside `{}`.
    Empty(usize),
}

impl Opening {
    fn of(text: &str, mapping: &Node<'_>, first_key: Option<usize>) -> Self {
        let from = mapping.place.from;
        let Some(first_key) = first_key else { return Self::Empty(from + 1) };
        let source = text.get(from..mapping.place.to).unwrap_or_default();
        match source.strip_suffix('}').filter(|it| !it.contains('\n')) {
            _ if !text[from..].starts_with('{') => Self::Block(first_key),
            Some(inside) => Self::FlowEnd(from + inside.trim_end_matches([' ', ',']).len()),
            None => Self::FlowStart(first_key),
        }
    }

    /// Returns the offset and the text that add an entry.
    fn adding(self, text: &str, entry: &str) -> (usize, String) {
        match self {
            Self::Block(at) => {
                let column = text[..at].chars().rev().take_while(|it| *it != '\n').count();
                (at, format!("{entry}\n{:column$}", ""))
            }
            Self::FlowStart(at) => (at, format!("{entry}, ")),
            Self::Empty(at) => (at, entry.to_owned()),
            Self::FlowEnd(at) => (at, format!(", {entry}")),
        }
    }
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
                let opening = openings.get(&place.from)?;
                let (at, entry) = opening.adding(text, &entry(key, value, is_json));
                add(at, entry);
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
            let first_key = entries.first().map(|(key, _)| key.place.from);
            let opening =
                *seen.entry(address).or_insert_with(|| Opening::of(text, node, first_key));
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
