//! The segment file format.
//!
//! ```text
//! ┌──────┬─────────────┬───────┬───────┬─────┬─ ─ ─ ─ ─
//! │ head │ state frame │ frame │ frame │ ... │ zeros
//! └──────┴─────────────┴───────┴───────┴─────┴─ ─ ─ ─ ─
//! head   magic, format version, number, owner, end offset of the previous segment, CRC
//! frame  magic, length, CRC of the records, CRC of these three; records; padding to 8 bytes
//! ```
//! A frame is written by one write call, and only after the previous frame is durable. A crash can
//! therefore tear only the last frame, and an invalid frame followed by a valid one is corruption.
//! Both CRCs cover the segment number and the frame's offset, so a misdirected write is never
//! accepted as a frame.

use super::record::{PAYLOAD_BYTES_MAX, Record};
use crate::identity::ClusterId;

/// The size of a segment header.
pub(super) const HEAD_BYTES: usize = 64;
/// A frame is closed at this size, about what a disk writes in the time of one fsync.
pub(super) const FRAME_BYTES: usize = 4 << 20;
/// The largest frame: an almost full one plus an entry of the maximum size.
const FRAME_BYTES_MAX: usize = FRAME_BYTES + PAYLOAD_BYTES_MAX + 1024;
/// The size of a frame header.
pub(super) const FRAME_HEAD_BYTES: usize = 16;
/// Frame alignment, which reduces the offsets to check when scanning for a frame.
const ALIGNMENT: usize = 8;

const SEGMENT_MAGIC: [u8; 8] = *b"QUORLOG\n";
const FRAME_MAGIC: [u8; 4] = *b"QFrm";
/// The format of segments that this version reads and writes.
pub(super) const FORMAT_VERSION: u32 = 1;

/// The node that a log belongs to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Owner {
    /// The cluster that the node belongs to.
    pub cluster: ClusterId,
    /// The node.
    pub node: u64,
}

/// A segment header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Head {
    /// Counts up from 1.
    pub(super) number: u64,
    pub(super) owner: Owner,
    /// The end offset of the previous segment's last frame, or 0 in the first segment.
    pub(super) previous_end: u64,
}

/// Why a segment header is unusable.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum HeadFault {
    /// The header is corrupt or incomplete.
    Unreadable,
    /// The header is valid but has a newer format.
    Version(u32),
}

/// The name of a segment's file.
pub(super) fn file_name(number: u64) -> String {
    format!("{number:016x}.wal")
}

/// The number in the name of a segment's file; `None` for other files.
pub(super) fn file_number(name: &str) -> Option<u64> {
    let number = u64::from_str_radix(name.strip_suffix(".wal")?, 16).ok()?;
    (file_name(number) == name).then_some(number)
}

impl Head {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(HEAD_BYTES);
        bytes.extend_from_slice(&SEGMENT_MAGIC);
        bytes.extend_from_slice(&FORMAT_VERSION.to_le_bytes());
        bytes.extend_from_slice(&self.number.to_le_bytes());
        bytes.extend_from_slice(&self.owner.cluster.0.to_le_bytes());
        bytes.extend_from_slice(&self.owner.node.to_le_bytes());
        bytes.extend_from_slice(&self.previous_end.to_le_bytes());
        bytes.resize(HEAD_BYTES - 4, 0);
        bytes.extend_from_slice(&crc32c::crc32c(&bytes).to_le_bytes());
        bytes
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, HeadFault> {
        let bytes = bytes.get(..HEAD_BYTES).ok_or(HeadFault::Unreadable)?;
        let (fields, crc) = bytes.split_at(HEAD_BYTES - 4);
        if fields[..8] != SEGMENT_MAGIC || crc != crc32c::crc32c(fields).to_le_bytes() {
            return Err(HeadFault::Unreadable);
        }
        let version = u32::from_le_bytes(array(fields, 8));
        if version != FORMAT_VERSION {
            return Err(HeadFault::Version(version));
        }
        Ok(Self {
            number: u64::from_le_bytes(array(fields, 12)),
            owner: Owner {
                cluster: ClusterId(u128::from_le_bytes(array(fields, 20))),
                node: u64::from_le_bytes(array(fields, 36)),
            },
            previous_end: u64::from_le_bytes(array(fields, 44)),
        })
    }
}

/// The `N` bytes at `offset`, which must be in bounds.
fn array<const N: usize>(bytes: &[u8], offset: usize) -> [u8; N] {
    bytes[offset..offset + N].try_into().expect("a range of N has N bytes")
}

/// A frame being built.
#[derive(Debug)]
pub(super) struct Frame {
    bytes: Vec<u8>,
}

impl Frame {
    pub(super) fn new() -> Self {
        Self { bytes: vec![0; FRAME_HEAD_BYTES] }
    }

    /// Adds a record and returns its offset within the frame.
    pub(super) fn push(&mut self, record: &Record) -> usize {
        let offset = self.bytes.len();
        record.encode(&mut self.bytes);
        offset
    }

    pub(super) fn is_empty(&self) -> bool {
        self.bytes.len() == FRAME_HEAD_BYTES
    }

    /// Whether another record should go to another frame.
    pub(super) fn is_full(&self) -> bool {
        self.bytes.len() >= FRAME_BYTES
    }

    /// Its size in the file, in bytes.
    pub(super) fn size(&self) -> usize {
        self.bytes.len().next_multiple_of(ALIGNMENT)
    }

    /// The bytes of a record at an offset returned by [`push`](Self::push).
    pub(super) fn record(&self, offset: usize, length: usize) -> &[u8] {
        &self.bytes[offset..offset + length]
    }

    /// Fills in the header and returns the frame's bytes, valid only at `offset` of segment
    /// `number`.
    pub(super) fn seal(&mut self, number: u64, offset: u64) -> &[u8] {
        let length = self.bytes.len() - FRAME_HEAD_BYTES;
        debug_assert!(length <= FRAME_BYTES_MAX, "a full frame takes no more records");
        let length = u32::try_from(length).expect("a frame is bounded");
        let (head, records) = self.bytes.split_at_mut(FRAME_HEAD_BYTES);
        head[..4].copy_from_slice(&FRAME_MAGIC);
        head[4..8].copy_from_slice(&length.to_le_bytes());
        let crc = crc32c::crc32c_append(place_crc(number, offset), records);
        head[8..12].copy_from_slice(&crc.to_le_bytes());
        let crc = crc32c::crc32c_append(place_crc(number, offset), &head[..12]);
        head[12..16].copy_from_slice(&crc.to_le_bytes());
        self.bytes.resize(self.size(), 0);
        &self.bytes
    }
}

/// The CRC seed for a location.
fn place_crc(number: u64, offset: u64) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&number.to_le_bytes()), &offset.to_le_bytes())
}

/// A valid frame read from a file.
#[derive(Debug)]
pub(super) struct FrameFound<'a> {
    pub(super) records: &'a [u8],
    /// Where the next frame begins.
    pub(super) end: usize,
}

/// Parses the frame at `offset` in `bytes`, the contents of segment `number`. Returns `None` if it
/// is invalid.
pub(super) fn frame_at(number: u64, bytes: &[u8], offset: usize) -> Option<FrameFound<'_>> {
    let (length, crc) = frame_head_at(number, bytes, offset)?;
    let start = offset + FRAME_HEAD_BYTES;
    let records = bytes.get(start..start + length)?;
    let end = (start + length).next_multiple_of(ALIGNMENT);
    let padding = bytes.get(start + length..end)?;
    let valid = crc32c::crc32c_append(place_crc(number, offset as u64), records) == crc
        && padding.iter().all(|byte| *byte == 0);
    valid.then_some(FrameFound { records, end })
}

/// The length and CRC of a frame's records, if there is a valid frame header at `offset`.
fn frame_head_at(number: u64, bytes: &[u8], offset: usize) -> Option<(usize, u32)> {
    let head = bytes.get(offset..offset + FRAME_HEAD_BYTES)?;
    if head[..4] != FRAME_MAGIC {
        return None;
    }
    let crc = crc32c::crc32c_append(place_crc(number, offset as u64), &head[..12]);
    let length = u32::from_le_bytes(array(head, 4)) as usize;
    let valid = crc == u32::from_le_bytes(array(head, 12)) && length <= FRAME_BYTES_MAX;
    valid.then(|| (length, u32::from_le_bytes(array(head, 8))))
}

/// The offset of the next valid frame header after `offset`. A header alone proves that all earlier
/// frames were durable, even if its own records are torn.
pub(super) fn frame_after(number: u64, bytes: &[u8], offset: usize) -> Option<usize> {
    (offset.next_multiple_of(ALIGNMENT)..bytes.len())
        .step_by(ALIGNMENT)
        .filter(|&place| place > offset)
        .find(|&place| frame_head_at(number, bytes, place).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: Head =
        Head { number: 7, owner: Owner { cluster: ClusterId(0xabc), node: 3 }, previous_end: 4096 };

    fn two_frames() -> Vec<u8> {
        let mut bytes = vec![0; HEAD_BYTES];
        for index in 0..2 {
            let mut frame = Frame::new();
            frame.push(&Record::Truncate(None));
            frame.push(&Record::Incarnation(index));
            let offset = bytes.len() as u64;
            bytes.extend_from_slice(frame.seal(7, offset));
        }
        bytes
    }

    #[test]
    fn header_round_trips() {
        assert_eq!(Head::decode(&HEAD.encode()), Ok(HEAD));
        assert_eq!(HEAD.encode().len(), HEAD_BYTES);
    }

    #[test]
    fn distinguishes_newer_format_from_corrupt_header() {
        let mut bytes = HEAD.encode();
        bytes[8] = 2;
        assert_eq!(Head::decode(&bytes), Err(HeadFault::Unreadable));
        let crc = crc32c::crc32c(&bytes[..HEAD_BYTES - 4]);
        bytes[HEAD_BYTES - 4..].copy_from_slice(&crc.to_le_bytes());
        assert_eq!(Head::decode(&bytes), Err(HeadFault::Version(2)));
    }

    #[test]
    fn finds_frames_only_where_they_were_written() {
        let bytes = two_frames();
        let first = frame_at(7, &bytes, HEAD_BYTES).expect("the first frame is valid");
        assert!(frame_at(7, &bytes, first.end).is_some());
        assert!(frame_at(8, &bytes, HEAD_BYTES).is_none(), "another segment's");
        assert_eq!(frame_after(7, &bytes, HEAD_BYTES), Some(first.end));
        assert_eq!(frame_after(7, &bytes, first.end), None);

        let mut moved = bytes.clone();
        moved.copy_within(HEAD_BYTES..first.end, first.end);
        assert!(frame_at(7, &moved, first.end).is_none(), "meant for another offset");
    }

    #[test]
    fn rejects_frame_with_flipped_bit() {
        let valid = two_frames();
        let end = frame_at(7, &valid, HEAD_BYTES).expect("the first frame is valid").end;
        for bit in HEAD_BYTES * 8..end * 8 {
            let mut bytes = valid.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(frame_at(7, &bytes, HEAD_BYTES).is_none(), "bit {bit}");
        }
    }

    #[test]
    fn names_sort_and_read_back() {
        assert_eq!(file_number(&file_name(31)), Some(31));
        assert!(file_name(9) < file_name(16));
        assert_eq!(file_number("000000000000001F.wal"), None);
        assert_eq!(file_number("1.wal"), None);
    }

    #[test]
    fn keeps_the_format_of_released_segments() {
        let hex =
            |bytes: &[u8]| -> String { bytes.iter().map(|byte| format!("{byte:02x}")).collect() };
        let golden = "51554f524c4f470a010000000700000000000000bc0a0000000000000000000000000000\
                      030000000000000000100000000000000000000000000000d5ca0d1c";
        assert_eq!(hex(&HEAD.encode()), golden);
        let mut frame = Frame::new();
        frame.push(&Record::Incarnation(2));
        let golden = "5146726d0d00000013127875ba27885406080000000200000000000000000000";
        assert_eq!(hex(frame.seal(7, 64)), golden);
    }
}
