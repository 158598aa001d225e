//! Finds the words in scripts that may be paths of project files.
//!
//! This is a heuristic for a warning. It does not parse the script, which may be in any language.
//! The caller drops the candidates that do not exist beside the workflow file.

use std::collections::BTreeSet;

use quorate_model::workflow::{Definition, PATH_BYTES_MAX};
use serde::{Deserialize, Serialize};

use crate::diagnostic::{Diagnostic, Span};
use crate::document::Place;
use crate::report::Report;
use crate::warning::Warning;

/// Maximum number of candidates. The caller looks up each one on disk.
const MENTIONS_MAX: usize = 1_000;

/// Characters besides whitespace that end a path in a script.
const SEPARATORS: &str = "\"'`;|&<>()[],=";

/// Commands whose first argument must exist.
const RUNNERS: [&str; 11] =
    [".", "source", "cd", "cat", "sh", "bash", "python", "python3", "node", "perl", "Rscript"];

/// Commands whose arguments are text, new files, or files on another machine.
const NON_READERS: [&str; 7] = ["echo", "printf", "tee", "touch", "mkdir", "rm", "ssh"];

/// A script and its position.
#[derive(Debug)]
pub(crate) struct Mention<'n> {
    pub(crate) task: usize,
    pub(crate) script: &'n str,
    pub(crate) place: Place,
    pub(crate) pointer: String,
}

/// A word in a script that may be the path of a project file or folder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MentionedPath {
    /// Relative to the workflow file, without `.` or `..` parts.
    pub path: String,
    /// Position in the source text.
    pub span: Span,
    /// Position in the document as a JSON pointer.
    pub pointer: String,
    /// Whether the script runs or reads the path. Otherwise it only passes the path to a program.
    pub is_needed: bool,
}

impl MentionedPath {
    /// Whether this is a pattern, which the shell expands.
    #[must_use]
    pub fn is_pattern(&self) -> bool {
        self.path.contains('*')
    }

    /// The warning for a path that exists beside the workflow file but is not in the bundle.
    #[must_use]
    pub fn warning(&self) -> Diagnostic {
        let path = &self.path;
        let message = format!("`{path}` is not in `files`, so the task will not find it");
        let help = format!(
            "tasks start in a folder that holds only the project files; add `files: [{path}]` at \
             the top of the file, or add the path to the existing list"
        );
        let name = if self.is_needed { Warning::UnshippedFile } else { Warning::UnshippedArgument };
        let found = Diagnostic::remark(name, message);
        found.with_help(help).at(self.span, self.pointer.clone())
    }
}

/// Lists the relative paths that scripts may read, each at its first use. Paths that the workflow
/// creates itself, as an artifact or by a redirection, are left out.
#[must_use]
pub fn mentioned_paths(source: &str) -> Vec<MentionedPath> {
    super::inspect(source, Some("workflow")).mentioned
}

/// Like [`mentioned_paths`], for a shell script that is a file of its own.
#[must_use]
pub fn paths_in_script(script: &str) -> Vec<String> {
    read_paths(script)
        .iter()
        .filter_map(|(folder, word, _)| resolve([folder.as_str(), word]))
        .collect()
}

pub(super) fn paths_in(
    scripts: &[Mention<'_>],
    definition: &Definition,
    report: &Report<'_>,
) -> Vec<MentionedPath> {
    let artifacts = definition.tasks.iter().flat_map(|task| &task.artifacts);
    let artifacts: BTreeSet<&str> = artifacts.map(String::as_str).collect();
    let (mut seen, mut found) = (BTreeSet::new(), Vec::new());
    for Mention { task, script, place, pointer } in scripts {
        let Some(task) = definition.tasks.get(*task).filter(|task| !task.disabled) else {
            continue;
        };
        for (folder, word, is_needed) in read_paths(script) {
            if found.len() == MENTIONS_MAX {
                return found;
            }
            let file = word.trim_start_matches("./");
            let folders = file.match_indices('/').map(|(end, _)| &file[..end]);
            let is_artifact = folders.chain([file]).any(|path| artifacts.contains(path));
            let workdir = task.workspace.as_deref().and_then(|it| it.workdir.as_deref());
            let path = resolve([workdir.unwrap_or_default(), &folder, word]);
            let Some(path) = path.filter(|_| !is_artifact) else { continue };
            if seen.insert(path.clone()) {
                let span = report.locate(*place, word);
                found.push(MentionedPath { path, span, pointer: pointer.clone(), is_needed });
            } else if is_needed && let Some(first) = found.iter_mut().find(|it| it.path == path) {
                first.is_needed = true;
            }
        }
    }
    found
}

/// The words of a script that look like relative paths, except those it has written or tested. Each
/// comes with the script's directory and [`MentionedPath::is_needed`]. After a `cd`, which may have been
/// skipped or undone, only patterns count.
fn read_paths(script: &str) -> Vec<(String, &str, bool)> {
    let is_separator = |c: char| c.is_whitespace() || SEPARATORS.contains(c);
    let (mut written, mut paths) = (BTreeSet::new(), Vec::new());
    let (mut is_continued, mut folder) = (false, String::new());
    for line in script.lines() {
        let (mut command, mut previous, mut is_redirected) = ("", "", false);
        let mut is_in_template = false;
        for piece in line.split_inclusive(is_separator) {
            let word = piece.trim_end_matches(is_separator);
            if word.starts_with('#') {
                break;
            }
            is_in_template |= word.contains("${{");
            // A script that tests for a file can do without it.
            let is_tested = previous == "-f" && (line.contains("[ -f ") || command == "test");
            if is_redirected
                || is_tested
                || matches!(previous, "-o" | "--output")
                || matches!(command, "tee" | "touch" | "mkdir")
            {
                written.insert(word.trim_start_matches("./"));
            }
            let is_path = word.contains(['/', '.']) || matches!(previous, "cd" | "source" | ".");
            let is_written = written.contains(word.trim_start_matches("./"));
            if is_path
                && is_literal(word)
                && (folder.is_empty() || word.contains('*'))
                && !is_written
                && !is_in_template
                && !NON_READERS.contains(&command)
            {
                let is_program = command.is_empty() && !is_continued;
                let is_run = previous == command && RUNNERS.contains(&command);
                paths.push((folder.clone(), word, is_program || is_run));
            }
            if matches!(command, "cd" | "pushd") && !word.is_empty() {
                if !is_literal(word) {
                    return paths;
                }
                folder = format!("{folder}{word}/");
            }
            is_in_template &= !word.contains("}}");
            if !word.is_empty() {
                (previous, is_redirected) = (word, false);
            }
            is_redirected |= piece.ends_with('>');
            if piece.ends_with([';', '|', '&', '`']) || piece.ends_with("$(") {
                command = "";
            } else if command.is_empty() {
                command = word;
            }
        }
        is_continued = line.ends_with(['\\', ',', '(']);
    }
    paths
}

/// Whether a word is a relative path, or a pattern of paths with `*`.
fn is_literal(word: &str) -> bool {
    (1..=PATH_BYTES_MAX).contains(&word.len())
        && !word.starts_with(['/', '~', '-'])
        && !word.contains(['$', '?', '{', '}', ':', '\\'])
}

/// Joins relative paths. Returns `None` unless the result is inside the project.
fn resolve<const N: usize>(paths: [&str; N]) -> Option<String> {
    if paths.iter().any(|path| path.starts_with('/')) {
        return None;
    }
    let mut parts = Vec::new();
    for part in paths.iter().flat_map(|path| path.split('/')) {
        match part {
            "" | "." => {}
            ".." => parts.truncate(parts.len().checked_sub(1)?),
            name => parts.push(name),
        }
    }
    (!parts.is_empty()).then(|| parts.join("/"))
}
