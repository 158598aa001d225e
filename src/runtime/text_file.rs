//! Reads the text files that users write, with a size limit. [`text::decode`] lists the encodings.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use quorate_spec::{Diagnostic, text};
use serde::de::DeserializeOwned;

/// Maximum size of a file whose kind has no limit of its own.
pub const BYTES_MAX: usize = 1 << 20;

/// Reads a file. The result has no byte-order mark, and its lines end with LF.
///
/// # Errors
///
/// Fails if the file cannot be read, is too large or is not text. The error omits the path.
pub fn read(path: &Path) -> io::Result<String> {
    Ok(text::unix_lines(&decode(&bytes(File::open(path)?, BYTES_MAX)?)?))
}

/// Reads all of `input`.
///
/// # Errors
///
/// [`io::ErrorKind::FileTooLarge`] if it has more than `bytes_max` bytes.
pub fn bytes(input: impl Read, bytes_max: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    input.take(bytes_max as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > bytes_max {
        let message = format!("the file is larger than the limit of {bytes_max} bytes");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
    }
    Ok(bytes)
}

/// Decodes a file, and keeps CRLF line ends.
///
/// # Errors
///
/// [`io::ErrorKind::InvalidData`] if the bytes are not text.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    let decoded = text::decode(bytes).map(String::from);
    decoded.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

/// Like [`decode`], but returns valid UTF-8 unchanged, even its byte-order mark. For keys and
/// secrets, in which every character may matter.
///
/// # Errors
///
/// [`io::ErrorKind::InvalidData`] if the bytes are neither UTF-8 nor UTF-16.
pub fn decode_verbatim(bytes: Vec<u8>) -> io::Result<String> {
    String::from_utf8(bytes).or_else(|error| decode(error.as_bytes()))
}

/// Parses a TOML file.
///
/// # Errors
///
/// The parser's message, followed by the likely cause if the file has pasted text.
pub fn toml<T: DeserializeOwned>(source: &str) -> Result<T, String> {
    toml::from_str(source).map_err(|error| match text::likely_cause(source) {
        Some(cause) => format!("{error}likely cause: {}", describe(cause)),
        None => error.to_string(),
    })
}

/// Returns what to hide from tasks so that they cannot read a credential. Kubernetes links each file
/// of a volume to a folder `..data` beside it, and replaces that folder with every update.
pub fn volume_of(file: &Path) -> std::path::PathBuf {
    let is_projected = file.read_link().is_ok_and(|target| target.starts_with("..data"));
    file.parent().filter(|_| is_projected).unwrap_or(file).to_owned()
}

/// Joins the message of a diagnostic and its fix.
pub fn describe(found: Diagnostic) -> String {
    found.help.into_iter().fold(found.message, |message, help| format!("{message}; {help}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stops_reading_at_the_limit() {
        assert_eq!(bytes(&b"abc"[..], 3).unwrap(), b"abc");
        assert_eq!(bytes(io::repeat(b'a'), 3).unwrap_err().kind(), io::ErrorKind::FileTooLarge);
    }

    #[test]
    fn verbatim_decoding_changes_only_utf16() {
        assert_eq!(decode_verbatim("\u{feff}a\rb".into()).unwrap(), "\u{feff}a\rb");
        assert_eq!(decode_verbatim(b"\xff\xfea\0".into()).unwrap(), "a");
    }
}
