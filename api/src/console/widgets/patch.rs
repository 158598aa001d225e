//! The changed lines of a script, with the lines around them.

use std::time::Duration;

use askama::Template;
use similar::{ChangeTag, TextDiff};

use crate::console::translate::Translate;

/// Unchanged lines shown before and after a change.
const CONTEXT_LINES: usize = 3;

/// Maximum lines shown.
const LINES_MAX: usize = 1_000;

/// After this time, the comparison settles for a correct but longer result.
const TIMEOUT: Duration = Duration::from_millis(50);

/// A unified diff.
#[derive(Template)]
#[template(path = "patch.html")]
pub(crate) struct Patch {
    lines: Vec<Line>,
    /// The number of lines that are not shown.
    omitted: usize,
}

enum Line {
    Position(String),
    Kept(String),
    Removed(String),
    Added(String),
}

impl askama::filters::HtmlSafe for Patch {}

impl Patch {
    /// Compares two texts. Returns `None` if they are equal.
    pub(crate) fn between(before: &str, after: &str) -> Option<Self> {
        let diff = TextDiff::configure().timeout(TIMEOUT).diff_lines(before, after);
        let mut lines = Vec::new();
        for hunk in diff.unified_diff().context_radius(CONTEXT_LINES).iter_hunks() {
            lines.push(Line::Position(hunk.header().to_string()));
            lines.extend(hunk.iter_changes().map(|change| {
                let text = change.value().trim_end_matches(['\r', '\n']).to_owned();
                match change.tag() {
                    ChangeTag::Equal => Line::Kept(text),
                    ChangeTag::Delete => Line::Removed(text),
                    ChangeTag::Insert => Line::Added(text),
                }
            }));
        }
        let omitted = lines.len().saturating_sub(LINES_MAX);
        lines.truncate(LINES_MAX);
        (!lines.is_empty()).then_some(Self { lines, omitted })
    }
}
