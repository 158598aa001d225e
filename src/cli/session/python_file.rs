//! Compiles `NAME.quorate.py` to YAML, and moves diagnostics from that YAML to the Python lines.

use std::path::{Path, PathBuf};

use quorate_spec::{Code, Diagnostic, Severity, Span};
use serde::Deserialize;

use super::python::{self, Runtime};

/// Returns whether a path names a workflow in Python.
pub(crate) fn is_workflow(path: &Path) -> bool {
    path.as_os_str().as_encoded_bytes().ends_with(b".quorate.py")
}

/// The Python file from which a workflow was generated.
#[derive(Clone, Debug)]
pub(crate) struct PythonFile {
    pub(crate) text: String,
    /// Set if the workflow has Python tasks.
    pub(crate) runtime: Option<Runtime>,
    /// The directory that the workflow's paths are relative to, if not that of the file.
    pub(crate) dir: Option<PathBuf>,
    /// The Python line behind each line of the YAML. Empty if the file did not compile.
    pub(crate) lines: Vec<u32>,
}

#[derive(Deserialize)]
struct Compiled {
    yaml: String,
    lines: Vec<u32>,
    needs_runtime: bool,
}

#[derive(Deserialize)]
struct Mistake {
    message: String,
    help: Option<String>,
    line: Option<u32>,
}

impl PythonFile {
    /// Executes the file at `path`, whose contents are `text`. Also returns the YAML or the error.
    pub(super) fn compile(path: &Path, text: String) -> (Self, Result<String, Box<Diagnostic>>) {
        let mut file = Self { text, runtime: None, dir: None, lines: Vec::new() };
        let result = python::run("quorate._compiler", path).unwrap_or_else(|error| {
            Err(Mistake { message: format!("{error:#}"), help: None, line: None })
        });
        match result {
            Ok(Compiled { yaml, lines, needs_runtime }) => {
                (file.lines, file.runtime) = (lines, needs_runtime.then(Runtime::default));
                (file, Ok(yaml))
            }
            Err(Mistake { message, help, line }) => {
                let mut error = Diagnostic::new(Severity::Error, Code::Syntax, message);
                (error.help, error.span) = (help, line.map(|line| span_of(&file.text, line)));
                (file, Err(Box::new(error)))
            }
        }
    }

    /// Converts positions in the YAML to positions in this file. A diagnostic that several tasks
    /// get from one line is kept once.
    pub(super) fn relocate(&self, found: &mut Vec<Diagnostic>) {
        for one in &mut *found {
            for span in one.span.iter_mut().chain(one.labels.iter_mut().map(|it| &mut it.span)) {
                let line = self.lines.get(span.line.saturating_sub(1) as usize);
                *span = line.map_or(*span, |&line| span_of(&self.text, line));
            }
        }
        found.sort_by_key(|one| one.span);
        found.dedup_by(|a, b| (a.span, &a.message) == (b.span, &b.message));
    }
}

/// Returns a whole line without its indentation.
pub(crate) fn span_of(source: &str, line: u32) -> Span {
    let text = source.lines().nth(line.saturating_sub(1) as usize).unwrap_or("").trim_end();
    let after = |part: &str| u32::try_from(part.chars().count() + 1).unwrap_or(u32::MAX);
    let column = after(&text[..text.len() - text.trim_start().len()]);
    Span { line, column, end_line: line, end_column: after(text) }
}
