//! Numbers whose spelling matters, such as `007`, `3.10` and `1e3`.
//!
//! YAML reads them as numbers, which print as `7`, `3.1` and `1000.0`. Most of them are codes or
//! versions, so they become strings. They stay numbers where the workflow needs a number, which
//! [`crate::usage`] finds out. Numbers such as `5` and `1.5` print as
//! they are written, and are never affected.

use quorate_expression::loses_digits;
use serde_json::{Number, Value as Json};

use crate::diagnostic::Diagnostic;
use crate::document::{self, Node, Scalar, Style, Value};
use crate::report::Path;
use crate::section::{Item, Reader};
use crate::usage::{Subject, Usage, Usages};
use crate::warning::Warning;

/// Parses a number of the YAML 1.2 core schema.
pub(crate) fn parse(text: &str) -> Option<Number> {
    if let Some(digits) = text.strip_prefix("0x") {
        return u64::from_str_radix(digits, 16).ok().map(Into::into);
    }
    if let Some(digits) = text.strip_prefix("0o") {
        return u64::from_str_radix(digits, 8).ok().map(Into::into);
    }
    // Rust also parses inf, nan and infinity, which the schema does not allow.
    if !text.bytes().all(|b| b.is_ascii_digit() || matches!(b, b'+' | b'-' | b'.' | b'e' | b'E')) {
        return None;
    }
    let whole = text.parse().map(i64::into).ok().or_else(|| text.parse().map(u64::into).ok());
    whole.or_else(|| Number::from_f64(text.parse().ok()?))
}

/// Formats a number as a template prints it.
fn printed(number: &Number) -> String {
    match number.as_f64().filter(|_| number.is_f64()) {
        Some(float) if float.fract() == 0.0 => format!("{float}.0"),
        Some(float) => float.to_string(),
        None => number.to_string(),
    }
}

/// Returns the number that `text` spells, if that number prints differently.
pub(crate) fn respelled(text: &str) -> Option<Number> {
    parse(text).filter(|number| printed(number) != text)
}

fn has_leading_zero(text: &str) -> bool {
    matches!(text.trim_start_matches(['-', '+']).as_bytes(), [b'0', b'0'..=b'9', ..])
}

impl Usage {
    /// Whether a [`respelled`] number becomes a string.
    pub(crate) fn keeps(self, text: &str) -> bool {
        match self {
            Self::Declared | Self::Computed => false,
            // In JSON, `1.50` is a number and `007` is not.
            Self::JSON => has_leading_zero(text) || loses_digits(text),
            Self::Text(_) => true,
        }
    }
}

impl Scalar<'_> {
    /// Like [`respelled`], for a scalar without quotes or a tag.
    fn respelled(&self) -> Option<Number> {
        (self.style == Style::Plain && !self.has_tag).then(|| respelled(&self.text))?
    }
}

fn has_respelled(node: &Node<'_>) -> bool {
    match &node.value {
        Value::Scalar(scalar) => scalar.respelled().is_some(),
        Value::List(items) => items.iter().any(has_respelled),
        Value::Map(entries) => entries.iter().any(|(_, node)| has_respelled(node)),
    }
}

impl Reader<'_> {
    /// Restores the spelling of the numbers in `value`, which was read from `item`. Reports those
    /// that have to stay numbers and would be rounded.
    pub(crate) fn keep_spelling(&mut self, item: Item<'_, '_>, value: &mut Json, of: Subject<'_>) {
        if has_respelled(item.node) {
            let usage = self.usages.get_or_init(|| Usages::of_source(self.source)).get(of);
            self.restore(item.node, &item.path, value, usage);
        }
    }

    fn restore(&mut self, node: &Node<'_>, path: &Path<'_>, value: &mut Json, usage: Usage) {
        match &node.value {
            Value::Scalar(scalar) => match scalar.respelled() {
                Some(_) if usage.keeps(&scalar.text) => *value = scalar.text.as_ref().into(),
                Some(number) if usage != Usage::Declared && loses_digits(&scalar.text) => {
                    let found = warning(&scalar.text, &number, usage);
                    self.report.add(found.at(node.place.span, path.to_string()));
                }
                Some(_) | None => {}
            },
            Value::List(items) => {
                let values = value.as_array_mut().into_iter().flatten();
                for (index, (node, value)) in items.iter().zip(values).enumerate() {
                    self.restore(node, &Path::Index(path, index), value, usage.inside(1));
                }
            }
            Value::Map(entries) => {
                for (key, node) in entries.iter() {
                    let Some(value) = value.get_mut(key.text.as_ref()) else { continue };
                    self.restore(node, &Path::Key(path, &key.text), value, usage.inside(1));
                }
            }
        }
    }
}

fn warning(text: &str, number: &Number, usage: Usage) -> Diagnostic {
    let number = printed(number);
    let (reason, fix) = if usage == Usage::Computed {
        (", because a template computes with it", " and convert it there with `| int` or `| float`")
    } else {
        ("", "")
    };
    let message = format!("`{text}` is read as the number {number}{reason}");
    let help = format!("write {number}, or write \"{text}\" to keep the spelling{fix}");
    Diagnostic::remark(Warning::RoundedNumber, message).with_help(help)
}

/// Returns the value of a top-level key of a YAML document as JSON text, with numbers spelled as in
/// the document where JSON allows it. Returns `None` if the document is invalid or lacks the key.
#[must_use]
pub fn json_text_of(document: &str, key: &str) -> Option<String> {
    let Value::Map(entries) = document::read(document).ok()?.value else { return None };
    entries.iter().find(|(other, _)| other.text == key).map(|(_, node)| json_text(node))
}

fn json_text(node: &Node<'_>) -> String {
    match &node.value {
        Value::Scalar(scalar) => match scalar.respelled() {
            Some(_) if scalar.text.parse::<Number>().is_ok() => scalar.text.to_string(),
            Some(_) => Json::from(scalar.text.as_ref()).to_string(),
            None => scalar.json().to_string(),
        },
        Value::List(items) => {
            format!("[{}]", items.iter().map(json_text).collect::<Vec<_>>().join(","))
        }
        Value::Map(entries) => {
            let fields = entries.iter().map(|(key, node)| {
                format!("{}:{}", Json::from(key.text.as_ref()), json_text(node))
            });
            format!("{{{}}}", fields.collect::<Vec<_>>().join(","))
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use quorate_expression::{Context, render};

    use super::*;

    proptest! {
        #[test]
        fn number_is_respelled_exactly_if_a_template_prints_it_differently(
            text in "[-+]?[0-9]{1,22}(\\.[0-9]{0,8})?(e-?[0-9]{1,2})?",
        ) {
            let mut context = Context::default();
            context.set("it", &parse(&text).unwrap().into());
            let is_same = render("${{ it }}", &context).unwrap() == text;
            prop_assert_eq!(respelled(&text).is_none(), is_same);
        }
    }
}
