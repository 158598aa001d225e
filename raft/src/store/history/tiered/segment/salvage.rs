//! Opens a segment whose index is damaged, cut off or unknown.
//!
//! Frames do not state their length. A frame ends where the next four bytes equal the checksum of
//! the bytes so far. The search cannot pass a damaged frame, so the blocks after one are lost.

use std::sync::Arc;

use super::super::block::Block;
use super::{CHECKSUM_BYTES, MAGIC, Place, Segment, SegmentId, checksum, file_name, narrow};
use crate::platform::damage::{Damage, TreeSet};
use crate::platform::disk::Disk;

/// The search reads this many bytes at a time.
const READ_BYTES: usize = 4 << 10;

impl SegmentId {
    /// The id of a file that no catalog describes.
    pub(in super::super) fn unlisted(number: u64) -> Self {
        Self { number, index_at: 0, length: 0 }
    }
}

impl Segment {
    /// Opens as much of a segment as is readable, and reports the rest.
    pub(in super::super) fn salvage(disk: &dyn Disk, id: SegmentId, reports: &Arc<Damage>) -> Self {
        let error = match Self::open(disk, id, reports) {
            Ok(segment) => return segment,
            Err(error) => error,
        };
        let name = file_name(id.number);
        let mut segment = Self::empty(id, disk.open(&name).ok(), disk.path(&name), reports);
        segment.note_fault(&error);
        let mut at = MAGIC.len() as u64;
        while at != id.index_at {
            let Some(end) = segment.index_block(at) else {
                reports.report(TreeSet::span(segment.tree_before(segment.places.len()), u8::MAX));
                break;
            };
            at = end;
        }
        segment
    }

    /// Adds the filter at `filter_at` and its block to the index. Returns the offset after them.
    fn index_block(&mut self, filter_at: u64) -> Option<u64> {
        let filter_bytes = self.frame_length(filter_at)?;
        let block_at = filter_at + u64::from(filter_bytes);
        let block_bytes = self.frame_length(block_at)?;
        let block = Block::decompress(&self.frame(block_at, block_bytes).ok()?).ok()?;
        let last = block.key(block.len().checked_sub(1)?)?;
        let (key_at, key_bytes) = (self.index.len().try_into().ok()?, last.len().try_into().ok()?);
        self.places.push(Place { filter_at, filter_bytes, block_bytes, key_at, key_bytes });
        self.index.extend_from_slice(last);
        self.raw_bytes += block.bytes() as u64;
        Some(block_at + u64::from(block_bytes))
    }

    fn frame_length(&self, start: u64) -> Option<u32> {
        let file = self.file.as_ref()?;
        let (length, mut at, mut buffer) = (file.length().ok()?, start, [0; READ_BYTES]);
        let mut sum = u32::from_le_bytes(checksum(self.id.number, start, &[]));
        while at + CHECKSUM_BYTES as u64 <= length {
            let piece = &mut buffer[..READ_BYTES.min(usize::try_from(length - at).ok()?)];
            file.read_at(at, piece).ok()?;
            for window in piece.windows(CHECKSUM_BYTES) {
                if window == sum.to_le_bytes() {
                    return narrow(at - start + CHECKSUM_BYTES as u64).ok();
                }
                (sum, at) = (crc32c::crc32c_append(sum, &window[..1]), at + 1);
            }
        }
        None
    }
}
