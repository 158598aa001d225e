//! The `edition` key, and the table of differences between editions.
//!
//! The parser resolves each difference into an ordinary field of the definition, so no other code
//! knows the edition. To add one, add a row to the table and to `docs/reference/editions.md`, and
//! call [`Reader::has`] only where the file's meaning depends on it. The import order of Python has
//! no field, so the leader calls [`prefers_shipped_modules`].
//!
//! A difference of edition 3 has a key that states either behaviour. Call [`Reader::keep`] with the
//! older value wherever that key is missing, so that `fmt --edition` can write it.

use serde_json::Value as Json;

use crate::diagnostic::{Code, Diagnostic};
use crate::document::{self, Node, Place, Value};
use crate::section::{Item, Reader};
use crate::warning::Warning;

/// The edition that new files should declare.
pub const EDITION_LATEST: u32 = 3;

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
    CHECKED_TYPES: 3, "each value decides at run time whether it is text, a number or a list"
        => "`validate` checks the types, and names the filter to add";
    TIMEOUT_IS_FAILURE: 3, "a task that timed out does not have the state `failed`"
        => "a comparison with `failed` also holds for `timed_out`";
    SEQUENCE_SKIPS_ONE: 3, "in a sequence, a task that does not run also skips the tasks after it"
        => "a false `when` skips only its own task";
    SEQUENCE_FOLLOWS_ALL: 3, "in a sequence, a task waits only for the task before it"
        => "a task without `needs` waits for all tasks above it, and a failure there stops it";
    TEARDOWN_AFTER_STOP: 3, "a cancel, a timeout or `on_failure: stop` cancels the teardowns too"
        => "teardowns still run, for `teardown_timeout`";
    NOTICE_KEEPS_FAILURE: 3, "a `one_failed` or `all_failed` task lets the run succeed"
        => "the run fails, unless the task has `handles_failure: true`";
    SHARED_ZONE: 3, "scripts and SQL sessions do not get the workflow's time zone"
        => "they get it, and a workflow without one takes that of the run which starts it";
    OPT_IN_PREEMPTION: 3, "a running task of a backfill is killed and repeated for other work"
        => "that happens only with `preemptible: true`";
    REQUEST_TAKES_TIMEOUT: 3, "a request ends after 30 seconds, whatever the task's `timeout`"
        => "a request may take as long as its task";
    REDIRECT_KEEPS_METHOD: 3, "a redirect can turn a POST into a GET that succeeds"
        => "such a redirect fails the task, unless it has `redirect_to_get: true`";
    STATED_CRON_DAYS: 3, "a cron pattern with a day and a weekday fires if either matches"
        => "such a pattern must say what it means, as `MON#1`, `+MON` or `dialect` do";
    NO_SQL_PLACEHOLDERS: 3, "another tool's placeholder reaches the database as it is"
        => "SQL with such a placeholder is refused, unless it has `verbatim: true`";
    SHARED_INTERVALS: 3, "each schedule has its own intervals, and a backfill uses the newest times"
        => "schedules with the same parameters share one sequence, and the past keeps its times";
    NO_EMPTY_INTERVAL: 3, "a run without a data interval reads an empty one"
        => "the start of the interval is undefined in such a run";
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
    /// Whether the file has its note about edition 3, or is to get none.
    pub(crate) is_told: bool,
    /// Whether a task leaves `preemptible` to the edition.
    pub(crate) lacks_preemptible: bool,
    /// The edits for the newest edition, if the caller wants them.
    pub(crate) kept: Option<Vec<Keep>>,
}

/// An edit that keeps a file's meaning in the newest edition.
#[derive(Debug)]
pub(crate) enum Keep {
    /// Adds a key to the mapping at `place`.
    Key {
        place: Place,
        /// If the place holds only a string: the key that it stands for, and the string.
        shorthand: Option<(&'static str, String)>,
        key: &'static str,
        value: Json,
    },
    /// Adds a word to the string at `place`, after its start `before`.
    Word { place: Place, before: String, word: &'static str },
    /// No edit can.
    Nothing(Diagnostic),
}

impl Keep {
    pub(crate) fn key(place: Place, key: &'static str, value: Json) -> Self {
        Self::Key { place, shorthand: None, key, value }
    }

    /// For a value that is a mapping, or a string that stands for its key `short`.
    pub(crate) fn within(
        item: Item<'_, '_>,
        short: &'static str,
        key: &'static str,
        value: Json,
    ) -> Self {
        let shorthand = match &item.node.value {
            Value::Scalar(scalar) => Some((short, scalar.text.clone().into_owned())),
            Value::List(_) | Value::Map(_) => None,
        };
        Self::Key { place: item.node.place, shorthand, key, value }
    }
}

impl<'n> Reader<'n> {
    /// Reads `edition`, which must come before the keys that depend on it.
    pub(crate) fn read_edition(&mut self, item: Item<'n, '_>) -> Option<u32> {
        let text = self.fixed(item)?;
        let known = (1..=EDITION_LATEST).find(|edition| edition.to_string() == text);
        self.edition.declared = known.or(Some(EDITION_LATEST));
        if known.is_none() {
            let message = format!("unknown edition {text:?}");
            let help =
                format!("use `edition: {EDITION_LATEST}`, the newest that this release knows");
            self.report.error_with_help(Code::BadValue, item.node.place, &item.path, message, help);
        }
        known
    }

    /// Whether the file has the new behaviour.
    pub(crate) fn is_in(&self, difference: &Difference) -> bool {
        self.edition.declared.is_some_and(|declared| declared >= difference.edition)
    }

    /// Like [`is_in`](Self::is_in), for a difference of edition 3 that affects this place. An older
    /// file gets one note in all.
    pub(crate) fn has_at(&mut self, difference: &Difference, place: Place) -> bool {
        let is_in = self.is_in(difference);
        if !is_in && !std::mem::replace(&mut self.edition.is_told, true) {
            let Difference { edition, before, after } = difference;
            let note = Diagnostic::remark(
                Warning::OlderEdition,
                format!("before edition {edition}, {before}"),
            );
            let help = format!(
                "with `edition: {edition}`, {after}; `quorate fmt --edition 3` moves a YAML file"
            );
            self.report.add(note.with_help(help).at(place.span, ""));
        }
        is_in
    }

    /// Whether the types of expressions can lead to an error, a note or an edit.
    pub(crate) fn needs_type_check(&self) -> bool {
        self.is_in(&CHECKED_TYPES) || !self.edition.is_told || self.edition.kept.is_some()
    }

    /// Records an edit, if the caller wants them.
    pub(crate) fn keep(&mut self, edit: impl FnOnce() -> Keep) {
        if let Some(kept) = &mut self.edition.kept {
            kept.push(edit());
        }
    }

    /// Whether the file has the new behaviour. A file that declares no edition gets one note for
    /// each difference, at the first `item` that it affects.
    pub(crate) fn has(&mut self, difference: Difference, item: Item<'_, '_>) -> bool {
        let Difference { edition, before, after } = difference;
        if !self.is_in(&difference) {
            self.keep(|| {
                let message = format!("in edition 1, {before}; from edition {edition} on, {after}");
                let help = format!("if the new meaning is right, write `edition: {edition}` first");
                let error = Diagnostic::error(Code::Edition, message).with_help(help);
                Keep::Nothing(error.at(item.node.place.span, item.path.to_string()))
            });
        }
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
