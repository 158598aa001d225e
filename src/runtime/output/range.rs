//! Range reads of logs and artifacts, by offset or by last lines. No read loads a whole file.

use std::fs::File;
use std::io;

use quorate_wire::read::{Chunk, READ_BYTES_MAX, ReadFrom};

use crate::protocol::project::{FilePart, PART_BYTES_MAX};

/// The block size for scanning backwards for the last lines.
const TAIL_STEP_BYTES: u64 = 64 * 1024;

/// A byte source with random access.
pub trait Source {
    /// Returns the size in bytes.
    ///
    /// # Errors
    ///
    /// Fails if the size cannot be determined.
    fn size(&self) -> io::Result<u64>;

    /// Fills `buffer` with the bytes at `offset`.
    ///
    /// # Errors
    ///
    /// Fails if too few bytes remain or the read fails.
    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;
}

impl Source for File {
    fn size(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        std::os::unix::fs::FileExt::read_exact_at(self, buffer, offset)
    }
}

impl Source for Vec<u8> {
    fn size(&self) -> io::Result<u64> {
        Ok(self.len() as u64)
    }

    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let rest = usize::try_from(offset).ok().and_then(|offset| self.get(offset..));
        io::Read::read_exact(&mut rest.unwrap_or_default(), buffer)
    }
}

/// Returns the chunk of an empty file.
pub fn empty(complete: bool) -> Chunk {
    Chunk { offset: 0, bytes: Vec::new(), size: 0, complete }
}

/// Reads at most `bytes_max` bytes, and never more than [`READ_BYTES_MAX`].
///
/// # Errors
///
/// Fails if the source cannot be read.
pub fn read(
    source: &impl Source,
    from: ReadFrom,
    bytes_max: u32,
    complete: bool,
) -> io::Result<Chunk> {
    let size = source.size()?;
    let offset = match from {
        ReadFrom::Offset(offset) => offset,
        ReadFrom::Tail(lines) => last_lines(source, size, lines)?,
    };
    let length = size.saturating_sub(offset).min(u64::from(bytes_max.min(READ_BYTES_MAX)));
    let mut bytes = vec![0; usize::try_from(length).unwrap_or(0)];
    source.read_exact_at(&mut bytes, offset.min(size))?;
    Ok(Chunk { offset, bytes, size, complete })
}

/// Reads at most [`PART_BYTES_MAX`] bytes at `offset`.
///
/// # Errors
///
/// Fails if the source cannot be read.
pub fn read_part(source: &dyn Source, offset: u64) -> io::Result<FilePart> {
    read_up_to(source, offset, PART_BYTES_MAX)
}

/// Reads at most `length` bytes at `offset`.
pub(super) fn read_up_to(source: &dyn Source, offset: u64, length: usize) -> io::Result<FilePart> {
    let size = source.size()?;
    let left = usize::try_from(size.saturating_sub(offset)).unwrap_or(usize::MAX);
    let mut bytes = vec![0; left.min(length)];
    source.read_exact_at(&mut bytes, offset.min(size))?;
    Ok(FilePart { bytes: bytes.into(), size })
}

/// Returns the offset of the last `lines` lines.
fn last_lines(source: &impl Source, size: u64, lines: u64) -> io::Result<u64> {
    let mut newlines = 0;
    let mut end = size;
    while end > 0 && lines > 0 {
        let begin = end.saturating_sub(TAIL_STEP_BYTES);
        let mut block = vec![0; usize::try_from(end - begin).unwrap_or(0)];
        source.read_exact_at(&mut block, begin)?;
        for (at, _) in block.iter().enumerate().rev().filter(|(_, byte)| **byte == b'\n') {
            // The final newline ends the last line, so it takes one more newline than `lines`.
            newlines += 1;
            if newlines == lines.saturating_add(1) {
                return Ok(begin + at as u64 + 1);
            }
        }
        end = begin;
    }
    Ok(if lines == 0 { size } else { 0 })
}
