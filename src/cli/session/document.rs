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
    word == STDIN || word.contains('/') || has_ending(Path::new(word))
}

fn has_ending(path: &Path) -> bool {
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
    let source = std::fs::read_to_string(file).with_context(|| format!("could not read {file}"))?;
    Ok(Document { file: file.to_owned(), source, is_stdin: false })
}

/// Reads files. A directory expands to its workflow files, sorted by name.
///
/// # Errors
///
/// Fails if a file cannot be read or a directory contains no workflow files.
pub(crate) fn read_all(files: &[String]) -> anyhow::Result<Vec<Document>> {
    let mut documents = Vec::new();
    for file in files {
        if !Path::new(file).is_dir() {
            documents.push(read(file)?);
            continue;
        }
        let before = documents.len();
        for path in workflow_files(file).with_context(|| format!("could not read {file}"))? {
            documents.push(read(&path)?);
        }
        if documents.len() == before {
            anyhow::bail!("no workflow files (.yaml, .yml or .json) found in {file}");
        }
    }
    Ok(documents)
}

fn workflow_files(dir: &str) -> std::io::Result<Vec<String>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_file() && has_ending(&path) {
            files.push(path.to_string_lossy().into_owned());
        }
    }
    files.sort_unstable();
    Ok(files)
}

impl Document {
    /// Parses the workflow without printing anything.
    ///
    /// # Errors
    ///
    /// Returns all diagnostics if the workflow is invalid.
    pub(crate) fn check(&self) -> Result<Parsed, Vec<Diagnostic>> {
        spec::parse(&self.source, spec::name_of_file(&self.file).as_deref())
    }

    /// Parses the workflow and prints warnings and errors to stderr.
    ///
    /// # Errors
    ///
    /// Fails if the workflow is invalid.
    pub(crate) fn parse(&self) -> anyhow::Result<Parsed> {
        match self.check() {
            Ok(parsed) => {
                self.print_diagnostics(&parsed.warnings);
                Ok(parsed)
            }
            Err(found) => {
                self.print_diagnostics(&found);
                Err(Failure::new(Exit::Error, format!("{} is not a valid workflow", self.file))
                    .into())
            }
        }
    }

    /// Prints diagnostics to stderr.
    pub(crate) fn print_diagnostics(&self, found: &[Diagnostic]) {
        let text = spec::render_ansi(found, &self.file, &self.source);
        if !text.is_empty() {
            eprint_line(text.trim_end());
        }
    }
}
