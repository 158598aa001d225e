//! Errors and warnings about DAG files.

use std::path::{Path, PathBuf};

use quorate_spec::{Code, Diagnostic, Severity, render_ansi};
use serde::{Deserialize, Serialize};

use crate::session::python_file::span_of;
use crate::session::text_file;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Problem {
    pub(super) severity: Severity,
    /// `None` if the problem concerns a whole file or the folder.
    pub(super) dag: Option<String>,
    /// Relative to the folder that the user named. Empty for the folder itself.
    pub(super) file: PathBuf,
    pub(super) line: Option<u32>,
    pub(super) message: String,
    pub(super) help: Option<String>,
}

impl Problem {
    pub(super) fn new(found: Diagnostic, dag: &str, file: &Path) -> Self {
        let Diagnostic { severity, message, span, help, pointer, .. } = found;
        // All DAGs ship the same files.
        if pointer.starts_with("/files") {
            let message = message.replace("`files`", "the bundle");
            return Self { severity, dag: None, file: PathBuf::new(), line: None, message, help };
        }
        let (dag, line) = (Some(dag.to_owned()), span.map(|span| span.line));
        Self { severity, dag, file: file.to_owned(), line, message, help }
    }

    pub(super) fn is_error(&self) -> bool {
        self.severity == Severity::Error
    }

    /// Formats the problem with its line of source.
    pub(super) fn render(&self, dir: &Path) -> String {
        let path = shown(dir, &self.file);
        let text = text_file::read_lossy(Path::new(&path)).unwrap_or_default();
        let prefix = self.dag.as_ref().map(|id| format!("DAG {id}: ")).unwrap_or_default();
        let mut found = Diagnostic::new(self.severity, Code::Syntax, prefix + &self.message);
        (found.span, found.help) = (self.line.map(|line| span_of(&text, line)), self.help.clone());
        render_ansi(&[found], &path, &text)
    }
}

/// Returns the path of a file in `dir`, as messages show it.
pub(super) fn shown(dir: &Path, file: &Path) -> String {
    let path = dir.join(file).display().to_string();
    path.strip_prefix("./").filter(|rest| !rest.is_empty()).unwrap_or(&path).to_owned()
}
