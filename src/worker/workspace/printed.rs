//! Reads a task's stdout back from its log.
//!
//! Reading from the log, instead of capturing live, loses nothing when one agent starts the attempt
//! and another finishes it.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader};
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::directory::open_plain;

/// How a task's stdout becomes outputs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Printed {
    /// The text, as the output `stdout`.
    Stdout,
    /// The fields of the JSON object that the task prints.
    Json,
}

/// Returns the stdout text in the log. Stops shortly after `bytes_max`, since the text is then too
/// large anyway.
///
/// # Errors
///
/// A human-readable reason if the log cannot be read or stdout is not UTF-8.
pub(super) fn read(log: &Path, bytes_max: usize) -> Result<String, String> {
    let failed = |error: io::Error| format!("cannot read stdout from the task log: {error}");
    let mut lines = match open_plain(File::options().read(true), log) {
        Ok(file) => BufReader::new(file),
        // The task printed nothing.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(String::new()),
        Err(error) => return Err(failed(error)),
    };
    let (mut text, mut line) = (Vec::new(), Vec::new());
    while text.len() <= bytes_max && lines.read_until(b'\n', &mut line).map_err(failed)? > 0 {
        // The fields are the time, the stream, the partial-line flag and the text.
        let mut fields = line.splitn(4, |&byte| byte == b' ').skip(1);
        if fields.next() == Some(b"stdout") {
            let is_part = fields.next() == Some(b"P");
            let said = fields.next().unwrap_or_default();
            text.extend_from_slice(if is_part {
                said.strip_suffix(b"\n").unwrap_or(said)
            } else {
                said
            });
        }
        line.clear();
    }
    String::from_utf8(text).map_err(|_| "cannot capture stdout: it is not valid UTF-8".to_owned())
}
