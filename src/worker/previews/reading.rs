//! Reads and masks bounded parts of large files.

use std::cell::Cell;
use std::io::{self, Read};

use quorate_runtime::protocol::mask::{Masked, Masks};

/// The most bytes that a parser may hold for one record of a file.
pub(super) const RECORD_BYTES_MAX: u64 = 16 << 20;

/// The bytes at the start of a file from which its preview is made.
const HEAD_BYTES: u64 = 512 << 10;

/// A reader that fails once it has delivered `room` bytes. Its user refills `room` for each record.
pub(super) struct Metered<'a, R> {
    pub(super) inner: R,
    pub(super) room: &'a Cell<u64>,
}

impl<R: Read> Read for Metered<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.room.get() == 0 {
            return Err(io::Error::other(format!(
                "a record exceeds {} MiB",
                RECORD_BYTES_MAX >> 20
            )));
        }
        let count = self.inner.read(buffer)?;
        self.room.set(self.room.get().saturating_sub(count as u64));
        Ok(count)
    }
}

/// Returns the masked start of a text file, and whether the file continues. A byte-order mark
/// selects the encoding, and the default is UTF-8.
pub(super) fn head(file: impl Read, masks: &Masks) -> io::Result<(String, bool)> {
    let mut bytes = Vec::new();
    let is_cut = file.take(HEAD_BYTES).read_to_end(&mut bytes)? as u64 == HEAD_BYTES;
    Ok((mask(&encoding_rs::UTF_8.decode(&bytes).0, is_cut, masks), is_cut))
}

/// Masks secrets. Truncated text also loses any suffix that may be the start of a secret.
pub(super) fn mask(text: &str, is_cut: bool, masks: &Masks) -> String {
    String::from_utf8_lossy(&Masked::new(masks.clone()).pass(text.as_bytes(), !is_cut)).into_owned()
}

/// Shortens a masked text to `count` characters and an ellipsis.
pub(super) fn clip(mut text: String, count: usize) -> String {
    if let Some((at, _)) = text.char_indices().nth(count) {
        text.truncate(at);
        text.push('…');
        text.shrink_to_fit();
    }
    text
}
