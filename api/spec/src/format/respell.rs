//! Replaces other tools' key names with the canonical ones.

use std::ops::Range;

use crate::document::{self, Key, Node, Value};
use crate::section::{Reader, Respelling};
use crate::workflow;

/// Returns the text with canonical key names. Text that cannot be parsed is returned unchanged.
pub(super) fn canonical_keys(text: &str, default_name: Option<&str>) -> String {
    let Ok(root) = document::read(text) else { return text.to_owned() };
    let mut reader = Reader::new(text);
    workflow::read(&mut reader, &root, text, default_name);
    let unmerged = document::read_unmerged(text).ok();
    let mut edits = unmerged.and_then(|root| listed(text, &root)).unwrap_or_default();
    for Respelling { key, canonical, unit } in reader.respellings {
        // Keep the quotes, so that JSON stays JSON.
        let quote = text[key.from..].chars().next().filter(|first| matches!(first, '"' | '\''));
        let quote = quote.map(String::from).unwrap_or_default();
        edits.push((key.from..key.to, format!("{quote}{canonical}{quote}")));
        edits.extend(unit.map(|(end, unit)| (end..end, unit.to_owned())));
    }
    // Edit from the end, so that offsets stay valid. YAML aliases cause duplicate edits.
    edits.sort_by_key(|(place, _)| (place.start, place.end));
    edits.dedup();
    let mut text = text.to_owned();
    for (place, word) in edits.into_iter().rev() {
        text.replace_range(place, &word);
    }
    text
}

/// The edits that turn a mapping of tasks into a list. Returns `None` if there is no such mapping
/// or its layout is unsupported.
fn listed(text: &str, root: &Node<'_>) -> Option<Vec<(Range<usize>, String)>> {
    let Value::Map(keys) = &root.value else { return None };
    let is_tasks = |key: &Key<'_>| matches!(key.text.as_ref(), "tasks" | "jobs" | "steps");
    let tasks = keys.iter().find(|(key, _)| is_tasks(key)).map(|(_, tasks)| tasks)?;
    let Value::Map(entries) = &tasks.value else { return None };
    if entries.iter().any(|(key, _)| key.is_merge) {
        return None;
    }
    let opens = |node: &Node<'_>| text[node.place.from..].starts_with('{');
    let mut edits = Vec::new();
    let dash = if opens(tasks) {
        let Range { start, end } = tasks.place.from..tasks.place.to;
        edits.push((start..start + 1, "[".to_owned()));
        edits.push((end - 1..end, "]".to_owned()));
        ""
    } else {
        "- "
    };
    let column = |at: usize| at - text[..at].rfind('\n').map_or(0, |line| line + 1);
    for (key, task) in entries.iter() {
        let (from, name) = (key.place.from, text.get(key.place.from..key.place.to)?);
        let colon = key.place.to + text[key.place.to..].find(':')?;
        let quote = if name.starts_with('"') { "\"" } else { "" };
        let id = format!("{quote}id{quote}: {name}");
        let between = text.get(colon + 1..task.place.from)?;
        // Anchors and tags would collide with the inserted id, and an aliased task cannot have its
        // own id.
        if text[task.place.from..].starts_with('*') || between.contains(['&', '!']) {
            return None;
        } else if opens(task) {
            edits.push((from..task.place.from + 1, format!("{dash}{{{id}, ")));
        } else {
            // The task's keys stay in place, and `id` goes above them.
            let blank = column(task.place.from).checked_sub(column(from) + 1)?;
            edits.push((from..colon + 1, format!("-{:blank$}{id}", "")));
        }
    }
    Some(edits)
}
