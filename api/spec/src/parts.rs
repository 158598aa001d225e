//! Splits a template into the parts that are validated. If the template has a syntax error, each
//! `${{ }}` is parsed separately, so that one mistake does not hide the others.

use std::collections::BTreeSet;

use quorate_expression::words::{self, Word};
use quorate_expression::{SyntaxError, references, references_of_condition};

use crate::condition;
use crate::date_formats::DateFormat;

/// The parts of a template.
#[derive(Debug, Default)]
pub(crate) struct Parts<'t> {
    /// The names it refers to, as reported by the template engine.
    pub(crate) names: BTreeSet<String>,
    /// The filters that it uses.
    pub(crate) filters: Vec<&'t str>,
    /// The formats it passes to the `date` filter.
    pub(crate) formats: Vec<DateFormat<'t>>,
    pub(crate) faults: Vec<ParseError<'t>>,
}

/// A syntax error.
#[derive(Debug)]
pub(crate) struct ParseError<'t> {
    /// The `${{ }}` block with the error, or `None` if it applies to the whole text.
    pub(crate) block: Option<&'t str>,
    pub(crate) error: SyntaxError,
    /// Suggested fixes, if any.
    pub(crate) help: Vec<String>,
}

impl<'t> Parts<'t> {
    /// Parses a condition or a template.
    pub(crate) fn of(text: &'t str, is_condition: bool) -> Self {
        let read = if is_condition { references_of_condition(text) } else { references(text) };
        let blocks = if is_condition && !text.contains("${{") {
            vec![(0, text)]
        } else {
            words::blocks(text)
        };
        let mut parts = Self::default();
        let error = match read {
            Ok(names) => {
                blocks.into_iter().for_each(|(_, inner)| parts.add(inner));
                return Self { names, ..parts };
            }
            Err(error) => error,
        };
        // Statements can define names, so a template with statements must be parsed as a whole.
        let can_be_divided = !is_condition && !text.contains("${%");
        for (at, inner) in blocks.iter().copied().filter(|_| can_be_divided) {
            let end = at + inner.len();
            let end = if text[end..].starts_with("}}") { end + "}}".len() } else { end };
            let block = &text[at - "${{".len()..end];
            match references(block) {
                Ok(names) => {
                    parts.names.extend(names);
                    parts.add(inner);
                }
                Err(error) => {
                    let help = condition::operator_hints(inner);
                    parts.faults.push(ParseError { block: Some(block), error, help });
                }
            }
        }
        if parts.faults.is_empty() {
            let help = if is_condition {
                condition::hints(text)
            } else {
                blocks
                    .iter()
                    .map(|(_, inner)| condition::operator_hints(inner))
                    .find(|help| !help.is_empty())
                    .unwrap_or_default()
            };
            parts.faults.push(ParseError { block: None, error, help });
        }
        parts
    }

    /// Adds the filters and date formats of a valid expression.
    fn add(&mut self, inner: &'t str) {
        self.filters.extend(words::filters_of(inner));
        if !inner.contains("date") {
            return;
        }
        let words = words::words(inner);
        let formats = words.windows(5).filter_map(|words| match words {
            [Word::Sign('|'), Word::Name("date"), Word::Sign('('), Word::Text(text), next]
            | [Word::Sign('('), Word::Text("date"), Word::Sign(','), Word::Text(text), next] => {
                Some(DateFormat { text, has_zone: matches!(next, Word::Sign(',')) })
            }
            _ => None,
        });
        self.formats.extend(formats);
    }
}
