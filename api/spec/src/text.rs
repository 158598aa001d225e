//! Decodes text files as editors, shells and spreadsheets save them.
//!
//! The CLI, the server and the API decode every file that a user wrote with [`decode`], so they
//! agree on its contents. An encoding without a byte-order mark is never guessed: the same bytes
//! are different letters in each legacy code page.

use std::borrow::Cow;
use std::fmt;

use crate::diagnostic::{Code, Diagnostic, Span};
pub use crate::stray_syntax::{json_comment, likely_cause};

/// The first bytes of files that are mistaken for text, and a description of each.
const BINARY: [(&[u8], &str); 6] = [
    (b"PK\x03\x04", "a spreadsheet or a ZIP archive"),
    (b"\xd0\xcf\x11\xe0", "an Excel or Word document"),
    (b"\x1f\x8b", "compressed with gzip"),
    (b"{\\rtf", "in Rich Text Format"),
    (b"\xff\xfe\0\0", "in UTF-32"),
    (b"\0\0\xfe\xff", "in UTF-32"),
];

/// The reason why a file is not text. It never quotes the file, which may hold a secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TextError {
    line: u32,
    column: u32,
    cause: Cause,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    Binary(&'static str),
    Encoding(&'static str),
    Nul,
}

impl TextError {
    /// Creates the error for the character that follows `before`.
    fn after(before: &str, cause: Cause) -> Self {
        let Span { line, column, .. } = Span::after(&with_line_feeds(before.into()), 1);
        Self { line, column, cause }
    }

    fn message(&self) -> String {
        let line = self.line;
        match self.cause {
            Cause::Binary(what) => format!("the file is {what}"),
            Cause::Encoding(encoding) => format!("line {line} is not valid {encoding}"),
            Cause::Nul => format!("line {line} contains a NUL byte"),
        }
    }

    fn help(&self) -> &'static str {
        match self.cause {
            Cause::Binary(_) => "save it as plain text or CSV in UTF-8",
            Cause::Encoding(_) => "save the file as UTF-8",
            Cause::Nul => "the file may be UTF-16 without a byte-order mark, so save it as UTF-8",
        }
    }

    /// Converts the error to a diagnostic whose position is in the result of [`decode_lossy`].
    #[must_use]
    pub fn diagnostic(&self) -> Diagnostic {
        let found = Diagnostic::error(Code::Syntax, self.message());
        let found = found.with_help(self.help());
        let Self { line, column, cause } = *self;
        let span = Span { line, column, end_line: line, end_column: column.saturating_add(1) };
        if matches!(cause, Cause::Binary(_)) { found } else { found.at(span, "") }
    }
}

impl fmt::Display for TextError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; {}", self.message(), self.help())
    }
}

impl std::error::Error for TextError {}

impl Span {
    /// The span of the `chars` characters that follow the text `before`.
    pub(crate) fn after(before: &str, chars: u32) -> Self {
        let number = |count: usize| u32::try_from(count + 1).unwrap_or(u32::MAX);
        let line = number(before.matches('\n').count());
        let column = number(before.chars().rev().take_while(|c| *c != '\n').count());
        Self { line, column, end_line: line, end_column: column.saturating_add(chars) }
    }
}

/// Decodes UTF-8, or UTF-16 with a byte-order mark. The result has no byte-order mark.
///
/// CRLF is kept, because it may be inside an SQL string; see [`unix_lines`]. If every line ends
/// with a lone CR, as in the Macintosh CSV format of Excel, the line ends become LF.
///
/// # Errors
///
/// Fails if the bytes have another encoding, or contain a NUL character.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, TextError> {
    if let Some((_, what)) = BINARY.iter().find(|(start, _)| bytes.starts_with(start)) {
        return Err(TextError::after("", Cause::Binary(what)));
    }
    let (text, error) = decode_all(bytes);
    // UTF-16 without a byte-order mark is often valid UTF-8 that is full of NUL characters.
    if let Some(at) = text.find('\0') {
        return Err(TextError::after(&text[..at], Cause::Nul));
    }
    error.map_or_else(|| Ok(with_line_feeds(text)), Err)
}

/// Like [`decode`], but replaces invalid characters with U+FFFD.
#[must_use]
pub fn decode_lossy(bytes: &[u8]) -> Cow<'_, str> {
    with_line_feeds(decode_all(bytes).0)
}

/// Ends every line with LF. Also removes the byte-order marks that concatenated files have at the
/// start of later lines.
#[must_use]
pub fn unix_lines(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n").replace("\n\u{feff}", "\n")
}

fn with_line_feeds(text: Cow<'_, str>) -> Cow<'_, str> {
    if text.contains('\r') && !text.contains('\n') { text.replace('\r', "\n").into() } else { text }
}

/// Returns the text with invalid characters replaced, and the error for the first of them.
fn decode_all(bytes: &[u8]) -> (Cow<'_, str>, Option<TextError>) {
    match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => {
            let invalid = rest.utf8_chunks().next().filter(|chunk| !chunk.invalid().is_empty());
            let error = invalid.map(|at| TextError::after(at.valid(), Cause::Encoding("UTF-8")));
            (String::from_utf8_lossy(rest), error)
        }
    }
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> (Cow<'static, str>, Option<TextError>) {
    // A leftover byte becomes an unpaired surrogate, which is invalid.
    let units = bytes.chunks(2).map(|pair| pair.try_into().map_or(0xd800, unit));
    let (mut text, mut error) = (String::new(), None);
    for decoded in char::decode_utf16(units) {
        if decoded.is_err() && error.is_none() {
            error = Some(TextError::after(&text, Cause::Encoding("UTF-16")));
        }
        text.push(decoded.unwrap_or(char::REPLACEMENT_CHARACTER));
    }
    (text.into(), error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_the_encodings_that_windows_saves() {
        assert_eq!(decode(b"\xef\xbb\xbfa\r\nb").unwrap(), "a\r\nb");
        assert_eq!(decode(b"\xff\xfe\xe9\0\r\0\n\0").unwrap(), "é\r\n");
        assert_eq!(decode(b"\xfe\xff\0a\xd8\x3d\xde\x00").unwrap(), "a\u{1f600}");
    }

    #[test]
    fn converts_line_ends() {
        assert_eq!(decode(b"a\rb\r").unwrap(), "a\nb\n");
        assert_eq!(decode(b"'a\rb'\n").unwrap(), "'a\rb'\n");
        assert_eq!(unix_lines("a\r\n\u{feff}b\rc\n"), "a\nb\nc\n");
    }

    #[test]
    fn errors_name_the_cause_and_the_line() {
        for (bytes, start) in [
            (&b"a\r\ncaf\xe9"[..], "line 2 is not valid UTF-8; save the file as UTF-8"),
            (b"a\rb\r\xe9", "line 3 is not valid UTF-8"),
            (b"\xe9\0=\0", "line 1 contains a NUL byte; the file may be UTF-16"),
            (b"\xff\xfe\n\0a", "line 2 is not valid UTF-16"),
            (b"\xff\xfe\0\0a\0\0\0", "the file is in UTF-32"),
            (b"PK\x03\x04\x14\0", "the file is a spreadsheet"),
        ] {
            let message = decode(bytes).unwrap_err().to_string();
            assert!(message.starts_with(start), "{message}");
        }
        let span = decode(b"a\n\xc3\xa9b\xe9").unwrap_err().diagnostic().span.unwrap();
        assert_eq!((span.line, span.column), (2, 3));
    }
}
