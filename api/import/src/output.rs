//! The project that the converters fill.

use std::collections::{BTreeMap, BTreeSet};

use crate::names::Unique;
use crate::password::Secrets;
use crate::report::{Finding, Level, NeedKind, Problem};
use crate::settings::Settings;
use crate::yaml::Map;

/// A file of the imported project.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct File {
    /// The contents.
    pub bytes: Vec<u8>,
    /// Whether the file gets the executable bit.
    pub is_executable: bool,
}

impl File {
    #[must_use]
    #[doc(hidden)]
    pub fn new(bytes: impl Into<Vec<u8>>) -> Self {
        Self { bytes: bytes.into(), is_executable: false }
    }

    pub(crate) fn executable(bytes: impl Into<Vec<u8>>) -> Self {
        Self { bytes: bytes.into(), is_executable: true }
    }
}

/// The report entries of one workflow. `task` is the id in the new file, or `None` for the
/// workflow. A reason is a lower-case phrase without a final period. It never holds a password.
#[derive(Clone, Debug, Default)]
pub(crate) struct Notes {
    pub(crate) findings: Vec<Finding>,
    pub(crate) needs: BTreeMap<(NeedKind, String), String>,
}

impl Notes {
    /// Records something worth knowing that does not change the behavior, such as a new name.
    pub(crate) fn note(&mut self, task: Option<&str>, reason: impl Into<String>) {
        self.add(Level::Note, task, reason.into());
    }

    /// Records that the workflow runs, but behaves differently.
    pub(crate) fn changed(&mut self, task: Option<&str>, reason: impl Into<String>) {
        self.add(Level::Changed, task, reason.into());
    }

    /// Records that a person must edit the workflow before it does its job.
    pub(crate) fn needs_work(&mut self, task: Option<&str>, reason: impl Into<String>) {
        self.add(Level::NeedsWork, task, reason.into());
    }

    /// Records that a task could not be converted. Returns a value for `run` that prints the reason
    /// and fails, in any POSIX shell.
    pub(crate) fn unconverted(&mut self, task: &str, reason: impl Into<String>) -> String {
        let reason = reason.into();
        let message = shell_quote(&format!("This task was not imported: {reason}"));
        self.add(Level::Unconverted, Some(task), reason);
        crate::yaml::literal(&format!("printf '%s\\n' {message} >&2\nexit 1\n"))
    }

    /// Records something that the user must provide. `purpose` may be empty.
    pub(crate) fn need(&mut self, kind: NeedKind, name: &str, purpose: impl Into<String>) {
        self.needs.entry((kind, name.to_owned())).or_insert_with(|| purpose.into());
    }

    fn add(&mut self, level: Level, task: Option<&str>, reason: String) {
        let finding = Finding { level, task: task.map(str::to_owned), reason };
        if self.findings.last() != Some(&finding) {
            self.findings.push(finding);
        }
    }
}

/// One converted workflow.
#[derive(Clone, Debug, Default)]
pub(crate) struct Draft {
    /// The input file, or the URL.
    pub(crate) source: String,
    /// The name in the other scheduler.
    pub(crate) original: String,
    /// The new name, claimed from [`Output::workflows`]. The file is `FOLDER/NAME.quorate.yaml`.
    pub(crate) name: String,
    /// The folder of the workflow file. Empty for the root of the project.
    pub(crate) folder: String,
    /// The namespace of that folder, or empty for the one of the root.
    pub(crate) namespace: String,
    /// The whole workflow file, including `name` and `files`. Schedules have `paused: true`.
    pub(crate) document: Map,
    /// Scripts and resources, by path relative to `folder`. Workflows may share a file.
    pub(crate) files: BTreeMap<String, File>,
    pub(crate) notes: Notes,
}

/// Everything that the converters produce.
#[derive(Debug, Default)]
pub(crate) struct Output {
    /// The workflow names in use, across all formats.
    pub(crate) workflows: Unique,
    pub(crate) drafts: Vec<Draft>,
    /// Files that belong to no single workflow, by path relative to the root of the project.
    pub(crate) files: BTreeMap<String, File>,
    /// The project file of each folder. The root of the output is the empty folder.
    pub(crate) settings: BTreeMap<String, Settings>,
    /// The names of the secrets that replace passwords.
    pub(crate) secrets: Secrets,
    pub(crate) problems: BTreeSet<Problem>,
    /// Parts of the input that no workflow needs.
    pub(crate) skipped: Vec<Problem>,
}

impl Output {
    /// Records an input, or a part of one, that produced no workflow.
    pub(crate) fn problem(&mut self, source: &str, reason: impl Into<String>) {
        self.problems.insert(Problem { source: source.to_owned(), reason: reason.into() });
    }
}

/// Quotes one word for a POSIX shell, if it needs quotes.
pub(crate) fn shell_quote(word: &str) -> String {
    let is_safe = |c: char| c.is_ascii_alphanumeric() || "_-./:=@%+,".contains(c);
    if !word.is_empty() && word.chars().all(is_safe) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}
