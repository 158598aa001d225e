//! Collects diagnostics, up to a limit.

use std::fmt;

use crate::accepted::AcceptedWarnings;
use crate::diagnostic::{Code, Diagnostic, Severity, Span};
use crate::document::Place;
use crate::warning::Warning;

/// Maximum number of errors reported per document. Warnings and notes have the same limit.
pub(crate) const DIAGNOSTICS_MAX: usize = 200;

/// The path from the document root to a node. Displayed as a JSON pointer.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Path<'p> {
    /// The document.
    Root,
    /// The value of a key, as written.
    Key(&'p Self, &'p str),
    /// An item of a list.
    Index(&'p Self, usize),
}

impl Path<'_> {
    /// The node's name in messages, such as `needs` or `needs[2]`.
    pub(crate) fn label(&self) -> String {
        match self {
            Self::Root => "workflow".to_owned(),
            Self::Key(_, key) => (*key).to_owned(),
            Self::Index(parent, index) => format!("{}[{index}]", parent.label()),
        }
    }
}

impl fmt::Display for Path<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Root => Ok(()),
            Self::Key(parent, key) if key.contains(['~', '/']) => {
                write!(f, "{parent}/{}", key.replace('~', "~0").replace('/', "~1"))
            }
            Self::Key(parent, key) => write!(f, "{parent}/{key}"),
            Self::Index(parent, index) => write!(f, "{parent}/{index}"),
        }
    }
}

/// The diagnostics collected so far.
#[derive(Debug)]
pub(crate) struct Report<'t> {
    source: &'t str,
    found: Vec<Diagnostic>,
    errors: usize,
    mistakes: usize,
    remarks: usize,
    accepted: AcceptedWarnings,
}

impl<'t> Report<'t> {
    pub(crate) fn new(source: &'t str) -> Self {
        Self {
            source,
            found: Vec::new(),
            errors: 0,
            mistakes: 0,
            remarks: 0,
            accepted: AcceptedWarnings::default(),
        }
    }

    /// Drops these warnings, including those that were already added.
    pub(crate) fn accept(&mut self, accepted: AcceptedWarnings) {
        let is_accepted = |it: &mut Diagnostic| it.name.is_some_and(|name| accepted.contains(name));
        for dropped in self.found.extract_if(.., is_accepted) {
            *(if dropped.is_mistake() { &mut self.mistakes } else { &mut self.remarks }) -= 1;
        }
        self.accepted = accepted;
    }

    pub(crate) fn accepted(&self) -> &AcceptedWarnings {
        &self.accepted
    }

    /// Adds a diagnostic. Beyond the limit, it is only counted.
    pub(crate) fn add(&mut self, found: Diagnostic) {
        if found.name.is_some_and(|name| self.accepted.contains(name)) {
            return;
        }
        let count = match found.severity {
            Severity::Error if found.is_mistake() => &mut self.mistakes,
            Severity::Error => &mut self.errors,
            Severity::Warning | Severity::Note => &mut self.remarks,
        };
        *count += 1;
        if *count <= DIAGNOSTICS_MAX {
            self.found.push(found);
        }
    }

    /// Adds an error at a node.
    pub(crate) fn error(&mut self, code: Code, place: Place, path: &Path<'_>, message: String) {
        if !self.is_full() {
            let found = Diagnostic::error(code, message);
            self.add(found.at(place.span, path.to_string()));
        } else {
            self.errors += 1;
        }
    }

    /// Adds an error at a node, with a suggested fix.
    pub(crate) fn error_with_help(
        &mut self,
        code: Code,
        place: Place,
        path: &Path<'_>,
        message: String,
        help: impl Into<String>,
    ) {
        let found = Diagnostic::error(code, message).with_help(help);
        self.add(found.at(place.span, path.to_string()));
    }

    /// Whether the error limit is reached, so callers can skip building expensive messages.
    pub(crate) fn is_full(&self) -> bool {
        self.errors >= DIAGNOSTICS_MAX
    }

    /// Whether another diagnostic like this one would be shown.
    pub(crate) fn shows_more(&self, found: &Diagnostic) -> bool {
        match found.severity {
            Severity::Error if found.is_mistake() => self.mistakes < DIAGNOSTICS_MAX,
            Severity::Error => !self.is_full(),
            Severity::Warning | Severity::Note => self.remarks < DIAGNOSTICS_MAX,
        }
    }

    /// Whether the document cannot be compiled.
    pub(crate) fn has_errors(&self) -> bool {
        self.errors > 0
    }

    /// The span of `needle` in the source of a node, or the node's span if it is not found.
    pub(crate) fn locate(&self, place: Place, needle: &str) -> Span {
        self.locate_by(place, needle, |text| text.find(needle))
    }

    /// Like [`Self::locate`], but prefers a match inside `${{ }}`, because outside it the word is
    /// plain text.
    pub(crate) fn locate_reference(&self, place: Place, word: &str) -> Span {
        self.locate_by(place, word, |text| {
            let mut blocks = crate::parts::blocks(text);
            let found = blocks.find_map(|(from, block)| Some(from + whole(block, word)?));
            found.or_else(|| whole(text, word))
        })
    }

    fn locate_by(&self, place: Place, needle: &str, find: impl Fn(&str) -> Option<usize>) -> Span {
        let Some(text) = self.source.get(place.from..place.to) else { return place.span };
        let Some(at) = find(text) else { return place.span };
        let before = &text[..at];
        let lines = u32::try_from(before.matches('\n').count()).unwrap_or(u32::MAX);
        let last = before.rsplit('\n').next().unwrap_or(before);
        let offset = u32::try_from(last.chars().count()).unwrap_or(u32::MAX);
        let first = if lines == 0 { place.span.column } else { 1 };
        let line = place.span.line.saturating_add(lines);
        let column = first.saturating_add(offset);
        let length = u32::try_from(needle.chars().count()).unwrap_or(u32::MAX);
        Span { line, column, end_line: line, end_column: column.saturating_add(length) }
    }

    /// The span of a line without leading and trailing whitespace.
    pub(crate) fn line(&self, line: u32) -> Span {
        let text = self.source.lines().nth(line.saturating_sub(1) as usize).unwrap_or("");
        let column = |bytes: usize| {
            let before = text.get(..bytes).unwrap_or("").chars().count();
            u32::try_from(before).unwrap_or(u32::MAX).saturating_add(1)
        };
        let indent = text.len() - text.trim_start().len();
        let end_column = column(text.trim_end().len());
        Span { line, column: column(indent), end_line: line, end_column }
    }

    /// Returns the diagnostics in source order, followed by a count of those omitted.
    pub(crate) fn finish(mut self) -> Vec<Diagnostic> {
        self.found.sort_by_key(|found| found.span);
        if let more @ 1.. = self.errors.saturating_sub(DIAGNOSTICS_MAX) {
            let message = format!("{more} more errors are not shown");
            self.found.push(Diagnostic::error(Code::Limit, message));
        }
        if let more @ 1.. = self.remarks.saturating_sub(DIAGNOSTICS_MAX)
            && !self.accepted.contains(Warning::MoreWarnings)
        {
            let message = format!("{more} more warnings and notes are not shown");
            self.found.push(Diagnostic::remark(Warning::MoreWarnings, message));
        }
        self.found
    }
}

/// The offset of the first whole-word match.
fn whole(text: &str, word: &str) -> Option<usize> {
    let is_part = |char: char| char.is_alphanumeric() || char == '_';
    let mut found = text.match_indices(word).map(|(at, _)| at);
    found
        .find(|at| !text[..*at].ends_with(is_part) && !text[at + word.len()..].starts_with(is_part))
}
