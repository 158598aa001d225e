//! Parses a template for validation. If the template has a syntax error, each `${{ }}` is parsed
//! separately, so that one mistake does not hide the others.

use quorate_expression::SyntaxError;
use quorate_expression::syntax::Tree;

use crate::condition;

/// The valid parts of a template, and its mistakes.
#[derive(Debug, Default)]
pub(crate) struct Parts<'t> {
    pub(crate) tree: Tree<'t>,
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
        let parsed = if is_condition { Tree::of_condition(text) } else { Tree::of_template(text) };
        let error = match parsed {
            Ok(tree) => return Self { tree, faults: Vec::new() },
            Err(error) => error,
        };
        let mut parts = Self::default();
        // Statements can define names, and comments can hold blocks.
        let can_be_divided = !is_condition && !text.contains("${%") && !text.contains("${{#");
        for (_, section) in sections(text).filter(|_| can_be_divided) {
            match Tree::of_template(section) {
                Ok(tree) => parts.tree.parts.extend(tree.parts),
                Err(error) => {
                    let help = condition::operator_hints(block(section));
                    parts.faults.push(ParseError { block: Some(block(section)), error, help });
                }
            }
        }
        if parts.faults.is_empty() {
            let help = if is_condition {
                condition::hints(text)
            } else {
                let mut all = blocks(text).map(|(_, block)| condition::operator_hints(block));
                all.find(|help| !help.is_empty()).unwrap_or_default()
            };
            parts.faults.push(ParseError { block: None, error, help });
        }
        parts
    }
}

/// Finds the blocks of a text that has no tree, each after its byte offset. It ignores quotes, so it
/// is only good for placing a diagnostic.
pub(crate) fn blocks(text: &str) -> impl Iterator<Item = (usize, &str)> {
    sections(text).map(|(at, section)| (at, block(section))).filter(|(_, it)| !it.is_empty())
}

/// Splits a text before each block.
fn sections(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let starts = text.match_indices("${").map(|(at, _)| at);
    let ends = starts.filter(|at| text[at + "${".len()..].starts_with(['{', '%']));
    let ends = ends.chain([text.len()]);
    ends.scan(0, |from, end| Some((*from, &text[std::mem::replace(from, end)..end])))
}

/// The block at the start of a section, with its delimiters.
fn block(section: &str) -> &str {
    let close = match section.get(.."${{".len()) {
        Some("${{") => "}}",
        Some("${%") => "%}",
        _ => return "",
    };
    section.split_inclusive(close).next().unwrap_or(section)
}
