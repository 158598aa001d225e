//! Access to stdout and stderr. Colours are stripped where the stream does not support them.
//!
//! No control sequence other than a colour reaches a terminal through these streams. They cannot
//! tell our colours and line breaks from those in a user's text, so code that prints such text
//! outside a table passes it through [`escape::line`].

use std::fmt;
use std::io::{self, BufWriter, IsTerminal as _, Write};
use std::sync::OnceLock;

use quorate_runtime::logging::Level;
use quorate_runtime::{escape, logging};
use quorate_spec::Warning;
use quorate_wire::error::ValidationIssue;

/// Prints a line to stderr, ignoring write errors. Line breaks in it are escaped.
pub fn eprint_line(line: impl fmt::Display) {
    eprint_text(escape::styled_line(&line.to_string()));
}

/// Tells whether the user's files accept a warning. The session installs it.
pub(crate) static IS_ACCEPTED: OnceLock<fn(Warning) -> bool> = OnceLock::new();

/// Like [`eprint_line`], for a warning or a note. Prints nothing if it is accepted.
pub fn eprint_warning(name: Warning, line: impl fmt::Display) {
    eprint_issue(&ValidationIssue::remark(name, line.to_string()));
}

/// Like [`eprint_line`], for a fact about the command's result that is easy to miss.
pub fn eprint_note(line: impl fmt::Display) {
    eprint_unfiltered(&ValidationIssue::note(line.to_string()));
}

/// Prints a warning or a note and its hint, unless it is accepted.
pub(crate) fn eprint_issue(issue: &ValidationIssue) {
    if !issue.warning().zip(IS_ACCEPTED.get()).is_some_and(|(name, accepts)| accepts(name)) {
        eprint_unfiltered(issue);
    }
}

/// Prints a warning or a note even if it is accepted.
pub(crate) fn eprint_unfiltered(issue: &ValidationIssue) {
    let ValidationIssue { severity, name, message, help, .. } = issue;
    let name = name.as_ref().map(|name| format!(" [{name}]")).unwrap_or_default();
    let (level, label) =
        if severity == "note" { (Level::INFO, "note: ") } else { (Level::WARN, "warning: ") };
    eprint_labelled(level, label, &escape::styled_line(&format!("{message}{name}")));
    if let Some(help) = help {
        eprint_line(format_args!("hint: {help}"));
    }
}

/// Like [`eprint_line`], for several lines.
pub(crate) fn eprint_text(text: impl fmt::Display) {
    eprint_labelled(Level::INFO, "", &text.to_string());
}

/// Prints a message after its label. A JSON log gets the level instead of the label.
pub(crate) fn eprint_labelled(level: Level, label: &str, text: &str) {
    let text = escape::styled_lines(text);
    if logging::is_json() {
        return logging::write_message(level, &text);
    }
    let _ = writeln!(anstream::stderr().lock(), "{label}{text}");
}

/// Returns a buffered stdout. The caller must flush it.
pub fn stdout() -> impl Write {
    let out = BufWriter::new(anstream::stdout());
    Escaped { out, is_active: io::stdout().is_terminal(), has_colours: true, pending: Vec::new() }
}

/// Returns stdout for data. A pipe or a file gets the exact bytes, and a terminal gets plain text.
pub(crate) fn data_stdout() -> impl Write {
    let is_active = io::stdout().is_terminal();
    Escaped { out: io::stdout(), is_active, has_colours: false, pending: Vec::new() }
}

/// Whether stdout shows colours.
pub(crate) fn has_colours() -> bool {
    anstream::AutoStream::choice(&io::stdout()) != anstream::ColorChoice::Never
}

/// A writer that escapes control characters. A colour is kept only if one write contains all of it.
struct Escaped<W> {
    out: W,
    is_active: bool,
    has_colours: bool,
    /// The start of a character that the next write completes.
    pending: Vec<u8>,
}

impl<W: Write> Write for Escaped<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if !self.is_active {
            return self.out.write(bytes);
        }
        self.pending.extend_from_slice(bytes);
        let last = self.pending.utf8_chunks().last().map_or(&[][..], |chunk| chunk.invalid());
        let is_unfinished = str::from_utf8(last).is_err_and(|error| error.error_len().is_none());
        let end = self.pending.len() - if is_unfinished { last.len() } else { 0 };
        let text = String::from_utf8_lossy(&self.pending[..end]);
        let shown =
            if self.has_colours { escape::styled_lines(&text) } else { escape::lines(&text) };
        self.out.write_all(shown.as_bytes())?;
        self.pending.drain(..end);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_character_is_escaped_even_if_writes_split_it() {
        let mut escaped =
            Escaped { out: Vec::new(), is_active: true, has_colours: true, pending: Vec::new() };
        for byte in "日\u{202e}\x1b[2J\n".bytes().chain([0x9b, b'a']) {
            escaped.write_all(&[byte]).unwrap();
        }
        assert_eq!(String::from_utf8(escaped.out).unwrap(), "日\\u202e\\u001b[2J\n\u{fffd}a");
    }
}
