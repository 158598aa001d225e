//! Compiles `NAME.quorate.py` to YAML, and moves diagnostics from that YAML to the Python lines.

use std::path::{Path, PathBuf};

use quorate_spec::{Code, Diagnostic, Span, Warning};
use serde::Deserialize;

use super::package::Imports;
use super::python::{self, Runtime};

/// Returns whether a path names a workflow in Python.
pub(crate) fn is_workflow(path: &Path) -> bool {
    path.as_os_str().as_encoded_bytes().ends_with(b".quorate.py")
}

/// Splits `FILE.quorate.py:NAME`, which selects one of the file's workflows.
pub(super) fn split_name(word: &str) -> (&str, Option<&str>) {
    let parts = word.rsplit_once(".quorate.py:").filter(|(_, name)| !name.contains('/'));
    parts.map_or((word, None), |(_, name)| (&word[..word.len() - name.len() - 1], Some(name)))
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
    pub(crate) imports: Option<Imports>,
}

#[derive(Deserialize)]
struct Compiled {
    name: String,
    yaml: String,
    lines: Vec<u32>,
    needs_runtime: bool,
    findings: Vec<Finding>,
    /// The files that the code uses, each with the note for the case that it is not shipped.
    used_files: Vec<(String, Finding)>,
    #[serde(flatten)]
    imports: Imports,
}

#[derive(Deserialize)]
struct Finding {
    name: Warning,
    message: String,
    help: String,
    line: u32,
}

/// A workflow of a Python file.
pub(super) struct Generated {
    pub(super) name: String,
    pub(super) yaml: String,
    pub(super) python: PythonFile,
    /// The compiler's warnings and notes, at lines that [`PythonFile::relocate`] converts.
    pub(super) findings: Vec<Diagnostic>,
}

#[derive(Deserialize)]
struct Mistake {
    message: String,
    help: Option<String>,
    line: Option<u32>,
}

impl PythonFile {
    pub(super) fn of(text: String) -> Self {
        Self { text, runtime: None, dir: None, lines: Vec::new(), imports: None }
    }

    /// Executes this file, which is at `path`. Returns its workflows, of which there is at least one.
    pub(super) fn compile(&self, path: &Path) -> Result<Vec<Generated>, Box<Diagnostic>> {
        let result: Result<Vec<Compiled>, Mistake> =
            python::compile(path).unwrap_or_else(|error| {
                Err(Mistake { message: format!("{error:#}"), help: None, line: None })
            });
        let all = result.map_err(|Mistake { message, help, line }| {
            let mut error = Diagnostic::error(Code::Syntax, message);
            (error.help, error.span) = (help, line.map(|line| span_of(&self.text, line)));
            error
        })?;
        Ok(all.into_iter().map(|compiled| self.generated(compiled)).collect())
    }

    fn generated(&self, compiled: Compiled) -> Generated {
        let Compiled { name, yaml, mut lines, needs_runtime, findings, used_files, mut imports } =
            compiled;
        // Each finding gets a line of its own after the end of the YAML.
        let mut diagnostic = |Finding { name, message, help, line }| {
            lines.push(line);
            let mut found = Diagnostic::remark(name, message).with_help(help);
            found.span = Some(span_of("", u32::try_from(lines.len()).unwrap_or(u32::MAX)));
            found
        };
        let findings = findings.into_iter().map(&mut diagnostic).collect();
        imports.used = used_files.into_iter().map(|(path, it)| (path, diagnostic(it))).collect();
        let python = Self {
            lines,
            imports: Some(imports),
            runtime: needs_runtime.then(Runtime::default),
            ..self.clone()
        };
        Generated { name, yaml, python, findings }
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
