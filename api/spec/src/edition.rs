//! The `edition` key, and the table of differences between editions.
//!
//! The parser resolves each difference into an ordinary field of the definition, so no other code
//! knows the edition. To add one, add a row to the table and to `docs/reference/editions.md`, and
//! call [`Reader::has`] only where the file's meaning depends on it. The import order of Python has
//! no field, so the leader calls [`prefers_shipped_modules`].

use crate::diagnostic::{Code, Diagnostic};
use crate::document::{self, Node, Value};
use crate::section::{Item, Reader};
use crate::warning::Warning;

/// The edition that new files should declare.
pub const EDITION_LATEST: u32 = 2;

/// A behaviour that an edition changes.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Difference {
    /// The first edition with the new behaviour.
    edition: u32,
    before: &'static str,
    after: &'static str,
}

impl Difference {
    /// Whether the file with this top-level node has the new behaviour.
    pub(crate) fn is_in_document(&self, root: &Node<'_>) -> bool {
        let Value::Map(fields) = &root.value else { return false };
        let declared = fields.iter().find(|(key, _)| key.text == "edition");
        let Some(Value::Scalar(declared)) = declared.map(|(_, node)| &node.value) else {
            return false;
        };
        declared.text.parse().is_ok_and(|declared: u32| declared >= self.edition)
    }
}

macro_rules! differences {
    ($($name:ident: $edition:literal, $before:literal => $after:literal;)*) => {
        $(pub(crate) const $name: Difference =
            Difference { edition: $edition, before: $before, after: $after };)*

        #[cfg(test)]
        const DIFFERENCES: &[Difference] = &[$($name),*];
    };
}

differences! {
    QUEUED_PAST_DATES: 2, "the policy also drops catch-up runs and dates that a run waits for"
        => "catch-up runs and dates that a run waits for are queued";
    TRIGGER_IGNORES_OVERRIDES: 2, "a run with `--var` fires the trigger"
        => "the trigger ignores runs with `--var`";
    STRICT_WAIT: 2, "a run with `--var` satisfies the wait, and a partial run can bypass it"
        => "the wait ignores runs with other variables, and a partial run must satisfy it";
    TYPED_VALUES: 2, "a number, a boolean or null from an expression becomes a string"
        => "a value that is one expression keeps its type";
    BOOLEAN_INPUTS: 2, "`True` and `False` are strings"
        => "`True` and `False` are booleans";
    EXACT_INPUTS: 2, "the tool interprets special characters in a value"
        => "a value reaches the tool unchanged, or the task fails";
    STRICT_CONTAINER_SCRIPT: 2,
        "a container's script runs in `sh -eu`, which ignores a failure inside a pipeline"
        => "a container's script gets the shell and the stop signal of a `run` task";
    WHOLE_FOLDER: 2, "`FOLDER/**` leaves out hidden files"
        => "`FOLDER/**` takes the whole folder, as `FOLDER` does";
    SENSOR_NEEDS_VALUE: 2, "a SQL sensor without `expect` passes on any row, even a count of 0"
        => "a SQL sensor keeps waiting on a lone 0, false or null";
    SQL_LITERAL_TYPES: 2, "PostgreSQL reads a number or boolean as text where both would fit"
        => "a number or boolean keeps its type there";
    SQL_LIST_INEQUALITY: 2, "`<>` compares with a list as one value, so it can match every row"
        => "`<>` refuses a list that has no cast";
    EVERY_SCHEDULED_TIME: 2, "a window requires one run for each of its hours or days"
        => "a window requires every scheduled time of the upstream workflow";
    SHIPPED_MODULES_FIRST: 2, "a Python script prefers an installed package to a shipped module"
        => "a Python script prefers a shipped module to an installed package";
}

/// Whether the Python scripts of a workflow file import its own modules ahead of installed
/// packages. `source` is the text of the file.
#[must_use]
pub fn prefers_shipped_modules(source: &str) -> bool {
    let Ok(root) = document::read(source) else { return false };
    SHIPPED_MODULES_FIRST.is_in_document(&root)
}

/// The edition of the file that is being read.
#[derive(Debug, Default)]
pub(crate) struct Edition {
    declared: Option<u32>,
    /// The differences that already have a note.
    noted: Vec<Difference>,
}

impl<'n> Reader<'n> {
    /// Reads `edition`, which must come before the keys that depend on it.
    pub(crate) fn read_edition(&mut self, item: Item<'n, '_>) {
        let Some(text) = self.fixed(item) else { return };
        let known = (1..=EDITION_LATEST).find(|edition| edition.to_string() == text);
        self.edition.declared = known.or(Some(EDITION_LATEST));
        if known.is_none() {
            let message = format!("unknown edition {text:?}");
            let help =
                format!("use `edition: {EDITION_LATEST}`, the newest that this release knows");
            self.report.error_with_help(Code::BadValue, item.node.place, &item.path, message, help);
        }
    }

    /// Whether the file has the new behaviour. A file that declares no edition gets one note for
    /// each difference, at the first `item` that it affects.
    pub(crate) fn has(&mut self, difference: Difference, item: Item<'_, '_>) -> bool {
        let Difference { edition, before, after } = difference;
        if self.edition.declared.is_none() && !self.edition.noted.contains(&difference) {
            self.edition.noted.push(difference);
            let note =
                Diagnostic::remark(Warning::MissingEdition, format!("without `edition`, {before}"));
            let help = format!(
                "with `edition: {edition}`, {after}; `edition: 1` keeps the current meaning"
            );
            self.report.add(note.with_help(help).at(item.node.place.span, item.path.to_string()));
        }
        self.edition.declared.is_some_and(|declared| declared >= edition)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn import_order_follows_the_top_level_edition() {
        for (source, expected) in [
            ("run: x", false),
            ("edition: 1\nrun: x", false),
            ("run: |\n  edition: 2\nvars: {edition: 2}", false),
            ("run: x\nedition: '2'", true),
            (r#"{"edition": 2, "run": "x"}"#, true),
        ] {
            assert_eq!(prefers_shipped_modules(source), expected, "{source}");
        }
    }

    #[test]
    fn manual_lists_every_difference() {
        let page = std::fs::read_to_string("../../docs/reference/editions.md").unwrap();
        for Difference { before, after, .. } in DIFFERENCES {
            let cells = format!("| {before} | {after} |").to_lowercase();
            assert!(page.to_lowercase().contains(&cells), "{cells}");
        }
    }
}
