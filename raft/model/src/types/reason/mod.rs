//! Reasons: why a run stopped, a task ended or a run did not start.
//!
//! A [`Reason`] is either a code with named arguments, or free text from a user, a task or another
//! program. Only a code has a wording of ours. Free text is always shown as it was given.
//!
//! A record stores a reason in two fields. Its text field has the same content in every format: the
//! free text, or a frozen sentence. From format 3, a [`ReasonCode`] stands next to it.
//!
//! - [`catalog`] declares each code.
//! - [`records`] reads the reason of each kind of record.
//! - [`legacy`] recovers the code of a record that has only the text.

mod catalog;
pub(crate) mod legacy;
mod records;

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::format::{Feature, FormatVersion, Since};
use catalog::{CATALOG, Declaration};

/// The code of free text, and the name of its only argument.
const TEXT: &str = "text";

/// Maximum size of a stored argument in bytes. Longer ones are truncated.
const ARGUMENT_BYTES_MAX: usize = 1_024;

/// The code that a record stores with a reason. Unset in records of formats 1 and 2, and if the
/// text is empty. Read it through the record, as in [`Task::reason`](crate::Task::reason).
pub type ReasonCode = Since<3, Option<Box<Reason>>>;

/// A code with named arguments, or free text. `Display` gives the English wording.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Reason {
    code: String,
    args: BTreeMap<String, ReasonArgument>,
}

/// A value in a [`Reason`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ReasonArgument {
    /// A count, size or limit.
    Number(u64),
    /// A name, an id or free text.
    Text(String),
}

impl Reason {
    /// Wraps free text, which is never reworded.
    #[must_use]
    pub fn text(text: impl Into<String>) -> Self {
        Self::new(TEXT, vec![(TEXT, ReasonArgument::Text(text.into()))])
    }

    fn new(code: &str, args: Vec<(&str, ReasonArgument)>) -> Self {
        let args = args.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
        Self { code: code.to_owned(), args }
    }

    /// Returns the code, or `None` for free text.
    #[must_use]
    pub fn code(&self) -> Option<&str> {
        (self.code != TEXT).then_some(&self.code)
    }

    /// Returns the arguments by name.
    #[must_use]
    pub fn args(&self) -> &BTreeMap<String, ReasonArgument> {
        &self.args
    }

    /// Lists every code with its English template, in which `{name}` stands for an argument.
    pub fn templates() -> impl Iterator<Item = (&'static str, &'static str)> {
        CATALOG.iter().map(|declared| (declared.code, declared.template))
    }

    /// Returns the content of a record's text field. It never depends on the English wording.
    pub(crate) fn stored_text(&self) -> String {
        self.render(|declared| Some(declared.frozen?.1))
    }

    /// Returns the content of a record's code field in a cluster of this version.
    pub(crate) fn stored_code(&self, version: FormatVersion) -> ReasonCode {
        if !version.has(Feature::ReasonCodes) || *self == Self::default() {
            return Since(None);
        }
        // The text field already holds free text.
        let mut stored = self.code().map_or_else(|| Self::new(TEXT, Vec::new()), |_| self.clone());
        for value in stored.args.values_mut() {
            if let ReasonArgument::Text(text) = value {
                *text = text[..text.floor_char_boundary(ARGUMENT_BYTES_MAX)].to_owned();
            }
        }
        Since(Some(Box::new(stored)))
    }

    /// Fills in one of the code's templates. Without a template, lists the code and its arguments.
    fn render(&self, select: fn(&Declaration) -> Option<&'static str>) -> String {
        let template = match self.code() {
            Some(code) => CATALOG.iter().find(|declared| declared.code == code).and_then(select),
            None => Some("{text}"),
        };
        let Some(template) = template else {
            let args = self.args.iter().map(|(name, value)| format!(" {name}={value}"));
            return std::iter::once(self.code.clone()).chain(args).collect();
        };
        let (prefix, placeholders) = split_template(template);
        let mut text = prefix.to_owned();
        for (name, literal) in placeholders {
            text.extend(self.args.get(name).map(ToString::to_string));
            text.push_str(literal);
        }
        text
    }
}

/// Splits a template into its leading text and each placeholder with the text that follows it.
fn split_template(template: &str) -> (&str, impl Iterator<Item = (&str, &str)>) {
    let mut parts = template.split('{');
    (parts.next().unwrap_or_default(), parts.filter_map(|part| part.split_once('}')))
}

/// The empty text: no reason was given.
impl Default for Reason {
    fn default() -> Self {
        Self::text("")
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.render(|declared| Some(declared.template)))
    }
}

impl fmt::Display for ReasonArgument {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => number.fmt(f),
            Self::Text(text) => text.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn templates_use_exactly_the_declared_arguments() {
        for Declaration { code, args, template, frozen } in CATALOG {
            let declared: BTreeSet<_> = args.iter().map(|(name, _)| *name).collect();
            for template in frozen.map(|(_, text)| text).into_iter().chain([*template]) {
                let used: BTreeSet<_> = split_template(template).1.map(|(name, _)| name).collect();
                assert_eq!(used, declared, "{code}");
            }
        }
    }

    #[test]
    fn braces_in_text_and_arguments_are_not_placeholders() {
        assert_eq!(Reason::text("{text} {").to_string(), "{text} {");
        let reason = Reason::decided_by_with_comment(&"{comment}", &"{by}");
        assert_eq!(reason.to_string(), "by {comment}: {by}");
    }

    #[test]
    fn code_without_a_template_lists_its_arguments() {
        let unknown = Reason::new("from_the_future", vec![("count", ReasonArgument::Number(2))]);
        assert_eq!(unknown.to_string(), "from_the_future count=2");
        assert_eq!(Reason::run_replaced(&"r1").stored_text(), "run_replaced run=r1");
    }

    #[test]
    fn code_is_stored_from_format_3_with_bounded_arguments() {
        let reason = Reason::job_abandoned_with_comment(&"任".repeat(1_000));
        assert_eq!(*reason.stored_code(FormatVersion::V2), None);
        let bounded = Reason::job_abandoned_with_comment(&"任".repeat(341));
        assert_eq!(reason.stored_code(FormatVersion::V3).as_deref(), Some(&bounded));
    }
}
