//! Reads the text files that arguments name, with errors that name the file.

use std::fs::File;
use std::path::Path;

use anyhow::Context as _;
use quorate_runtime::text_file::{self, BYTES_MAX};
use quorate_spec::{Warning, text};

use super::accepted::refuse;
use crate::render::stdio::eprint_warning;

/// Reads a file. The result has no byte-order mark, and its lines end with LF.
///
/// # Errors
///
/// Fails if the file cannot be read, is too large or is not text.
pub(crate) fn read(path: impl AsRef<Path>) -> anyhow::Result<String> {
    let path = path.as_ref();
    text_file::read(path).with_context(|| format!("could not read {}", path.display()))
}

/// Like [`read`], but replaces invalid characters, such as those of a comment in Latin-1.
///
/// # Errors
///
/// Fails if the file cannot be read or is too large.
pub(crate) fn read_lossy(path: &Path) -> anyhow::Result<String> {
    let bytes = File::open(path).and_then(|file| text_file::bytes(file, BYTES_MAX));
    let bytes = bytes.with_context(|| format!("could not read {}", path.display()))?;
    Ok(text::unix_lines(&text::decode_lossy(&bytes)))
}

/// Reads the value of an `@FILE` argument. The line end after a single line is not part of the
/// value. A text of several lines keeps its last line end, which formats such as SSH keys need.
///
/// # Errors
///
/// As for [`read`].
pub(crate) fn read_value(file: &str) -> anyhow::Result<String> {
    let text = read(file)?;
    let (line, rest) = text.split_once('\n').unwrap_or((&text, ""));
    if !rest.trim().is_empty() {
        return Ok(text);
    }
    if line.is_empty() {
        refuse(
            Warning::EmptyValueFile,
            format_args!("{file} is empty; check the command that wrote it"),
        )?;
    } else if line.ends_with(char::is_whitespace) {
        eprint_warning(
            Warning::TrailingWhitespace,
            format_args!("the value in {file} ends with whitespace, which is kept"),
        );
    }
    Ok(line.to_owned())
}
