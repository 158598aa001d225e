//! Reads and parses local workflow files.

use std::io::Read as _;
use std::path::Path;

use anyhow::Context as _;
use quorate_api::spec::{self, Diagnostic, Parsed};

use super::exit::{Exit, Failure};
use crate::cli::render::stdio::eprint_line;

/// The file name that means standard input.
const STDIN: &str = "-";

/// File extensions of workflow files.
const ENDINGS: [&str; 3] = ["yaml", "yml", "json"];

/// An unparsed workflow file.
#[derive(Clone, Debug)]
pub(crate) struct Document {
    /// The file name to show in messages.
    pub(crate) file: String,
    /// The file's contents.
    pub(crate) source: String,
    /// Whether it came from standard input.
    pub(crate) is_stdin: bool,
}

/// Returns whether a command-line argument names a file rather than a workflow.
pub(crate) fn is_file(word: &str) -> bool {
    [STDIN, ".", ".."].contains(&word) || word.contains('/') || has_ending(Path::new(word))
}

/// Returns whether a path has the extension of a workflow file.
pub(crate) fn has_ending(path: &Path) -> bool {
    path.extension().is_some_and(|ending| ENDINGS.iter().any(|known| ending == *known))
}

/// Reads a file, or standard input for `-`.
///
/// # Errors
///
/// Fails if the input cannot be read or is not UTF-8.
pub(crate) fn read(file: &str) -> anyhow::Result<Document> {
    if file == STDIN {
        let mut source = String::new();
        std::io::stdin().read_to_string(&mut source).context("could not read standard input")?;
        return Ok(Document { file: "stdin".to_owned(), source, is_stdin: true });
    }
    if Path::new(file).is_dir() {
        let failure = Failure::new(Exit::Error, format!("{file} is a directory"));
        let hint = format!("name one workflow file; `quorate validate {file}` lists them");
        return Err(failure.hint(hint).into());
    }
    let source = std::fs::read_to_string(file).with_context(|| format!("could not read {file}"))?;
    Ok(Document { file: file.to_owned(), source, is_stdin: false })
}

impl Document {
    /// Returns the directory that the workflow's paths are relative to.
    pub(crate) fn dir(&self) -> &Path {
        let parent = Path::new(&self.file).parent().filter(|dir| !dir.as_os_str().is_empty());
        parent.unwrap_or_else(|| Path::new("."))
    }

    /// Parses the workflow without its project files, and prints warnings and errors to stderr.
    ///
    /// # Errors
    ///
    /// Fails if the workflow is invalid.
    pub(crate) fn parse(&self) -> anyhow::Result<Parsed> {
        let parsed = spec::parse(&self.source, spec::name_of_file(&self.file).as_deref());
        let parsed = parsed.map_err(|found| self.reject(&found, "workflow"))?;
        self.print_diagnostics(&parsed.warnings);
        Ok(parsed)
    }

    /// Prints diagnostics to stderr, and returns the error that the file is not a valid `what`.
    pub(crate) fn reject(&self, found: &[Diagnostic], what: &str) -> Failure {
        self.print_diagnostics(found);
        Failure::new(Exit::Error, format!("{} is not a valid {what}", self.file))
    }

    /// Prints diagnostics to stderr.
    pub(crate) fn print_diagnostics(&self, found: &[Diagnostic]) {
        let text = spec::render_ansi(found, &self.file, &self.source);
        if !text.is_empty() {
            eprint_line(text.trim_end());
        }
    }
}
