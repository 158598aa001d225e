//! Compiles `NAME.quorate.py` to YAML, and moves diagnostics from that YAML to the Python lines.

use std::path::Path;

use quorate_api::spec::{Code, Diagnostic, Severity, Span};
use serde::Deserialize;

use super::python;

/// Returns whether a path names a workflow in Python.
pub(crate) fn is_workflow(path: &Path) -> bool {
    path.as_os_str().as_encoded_bytes().ends_with(b".quorate.py")
}

/// The Python file from which a workflow was generated.
#[derive(Clone, Debug)]
pub(crate) struct PythonFile {
    pub(super) text: String,
    /// Whether the workflow has Python tasks.
    pub(super) needs_runtime: bool,
    /// The Python line behind each line of the YAML. Empty if the file did not compile.
    lines: Vec<u32>,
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
        let mut file = Self { text, needs_runtime: false, lines: Vec::new() };
        let result = python::run("quorate._compiler", path).unwrap_or_else(|error| {
            Err(Mistake { message: format!("{error:#}"), help: None, line: None })
        });
        match result {
            Ok(Compiled { yaml, lines, needs_runtime }) => {
                (file.lines, file.needs_runtime) = (lines, needs_runtime);
                (file, Ok(yaml))
            }
            Err(Mistake { message, help, line }) => {
                let mut error = Diagnostic::new(Severity::Error, Code::Syntax, message);
                (error.help, error.span) = (help, line.map(|line| file.span_of(line)));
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
                *span = line.map_or(*span, |&line| self.span_of(line));
            }
        }
        found.sort_by_key(|one| one.span);
        found.dedup_by(|a, b| (a.span, &a.message) == (b.span, &b.message));
    }

    /// Returns a whole line without its indentation.
    fn span_of(&self, line: u32) -> Span {
        let text = self.text.lines().nth(line.saturating_sub(1) as usize).unwrap_or("").trim_end();
        let after = |part: &str| u32::try_from(part.chars().count() + 1).unwrap_or(u32::MAX);
        let column = after(&text[..text.len() - text.trim_start().len()]);
        Span { line, column, end_line: line, end_column: after(text) }
    }
}
