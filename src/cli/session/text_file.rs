//! Reads small text files as editors and shells save them.

use std::io::Read as _;
use std::path::Path;

use anyhow::{Context as _, bail};

/// Maximum size of a parameter, environment or ignore file.
const BYTES_MAX: u64 = 1 << 20;

/// Reads UTF-8, or UTF-16 with a byte-order mark. The result has no byte-order mark, and its lines
/// end with `\n`.
///
/// # Errors
///
/// Fails if the file cannot be read, is too large or has another encoding.
pub(crate) fn read(path: &Path) -> anyhow::Result<String> {
    let text = decode(&read_bytes(path)?);
    text.with_context(|| format!("{} is not UTF-8 text; save it as UTF-8", path.display()))
}

/// Like [`read`], but replaces invalid characters, such as those of a comment in Latin-1.
///
/// # Errors
///
/// Fails if the file cannot be read or is too large.
pub(crate) fn read_lossy(path: &Path) -> anyhow::Result<String> {
    let bytes = read_bytes(path)?;
    Ok(decode(&bytes).unwrap_or_else(|| String::from_utf8_lossy(&bytes).into_owned()))
}

fn read_bytes(path: &Path) -> anyhow::Result<Vec<u8>> {
    let (file, mut bytes) = (path.display(), Vec::new());
    std::fs::File::open(path)
        .and_then(|opened| opened.take(BYTES_MAX + 1).read_to_end(&mut bytes))
        .with_context(|| format!("could not read {file}"))?;
    if bytes.len() as u64 > BYTES_MAX {
        bail!("{file} is larger than the limit of {} MiB", BYTES_MAX >> 20);
    }
    Ok(bytes)
}

fn decode(bytes: &[u8]) -> Option<String> {
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let units = bytes.chunks(2).map(|pair| pair.try_into().ok().map(unit));
        String::from_utf16(&units.collect::<Option<Vec<_>>>()?).ok()
    };
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes)?,
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes)?,
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => String::from_utf8(rest.to_vec()).ok()?,
    };
    // UTF-16 without a byte-order mark is often valid UTF-8 that is full of NUL characters.
    (!text.contains('\0')).then(|| text.replace("\r\n", "\n").replace('\r', "\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_what_windows_saves() {
        assert_eq!(decode(b"\xef\xbb\xbfa\r\nb\r").unwrap(), "a\nb\n");
        assert_eq!(decode(b"\xff\xfe\xe9\0\r\0\n\0").unwrap(), "é\n");
        assert_eq!(decode(b"\xfe\xff\0a").unwrap(), "a");
    }

    #[test]
    fn does_not_guess_an_encoding() {
        for bytes in [&b"caf\xe9"[..], b"a\0=\0", b"\xff\xfea"] {
            assert_eq!(decode(bytes), None, "{bytes:?}");
        }
    }
}
