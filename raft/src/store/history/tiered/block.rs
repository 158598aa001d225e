//! Sorted blocks of changes, their Bloom filters, and the varints that all formats here use.
//!
//! ```text
//! block  = lz4(entry…)
//! entry  = key length, 2 × value length, key, value      a put
//!        | key length, 2 × freed bytes + 1, key          a tombstone
//! ```

use std::io;
use std::ops::Range;

/// These two give about 1% false positives. Part of the on-disk format.
const FILTER_BITS_PER_KEY: usize = 10;
const FILTER_PROBES: u64 = 6;

/// The latest change to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change<'a> {
    Put(&'a [u8]),
    /// A tombstone, with the size of the deleted value if that is known.
    Delete(usize),
}

impl<'a> Change<'a> {
    pub(super) fn value(self) -> Option<&'a [u8]> {
        match self {
            Self::Put(value) => Some(value),
            Self::Delete(_) => None,
        }
    }

    /// The bytes that a full merge would reclaim: the tombstone and the entry that it hides.
    pub(super) fn garbage(self, key: &[u8]) -> usize {
        match self {
            Self::Put(_) => 0,
            Self::Delete(freed) => 2 * key.len() + freed,
        }
    }
}

/// Changes in ascending key order.
#[derive(Debug, Default)]
pub(super) struct Block {
    bytes: Vec<u8>,
    /// The position of each key in `bytes`, and the second number of its entry.
    entries: Vec<(Range<usize>, usize)>,
}

impl Block {
    /// Appends a change, whose key must be greater than all keys so far.
    pub(super) fn push(&mut self, key: &[u8], change: Change<'_>) {
        let tag = match change {
            Change::Put(value) => 2 * value.len(),
            Change::Delete(freed) => 2 * freed + 1,
        };
        put_number(&mut self.bytes, key.len() as u64);
        put_number(&mut self.bytes, tag as u64);
        self.entries.push((self.bytes.len()..self.bytes.len() + key.len(), tag));
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(change.value().unwrap_or_default());
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The uncompressed size.
    pub(super) fn bytes(&self) -> usize {
        self.bytes.len()
    }

    pub(super) fn key(&self, at: usize) -> Option<&[u8]> {
        Some(&self.bytes[self.entries.get(at)?.0.clone()])
    }

    pub(super) fn entry(&self, at: usize) -> Option<(&[u8], Change<'_>)> {
        let (key, tag) = self.entries.get(at)?;
        let change = match tag % 2 {
            0 => Change::Put(&self.bytes[key.end..key.end + tag / 2]),
            _ => Change::Delete(tag / 2),
        };
        Some((&self.bytes[key.clone()], change))
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = (&[u8], Change<'_>)> {
        (0..self.len()).filter_map(|at| self.entry(at))
    }

    /// The position of the first key that is not less than `key`.
    pub(super) fn seek(&self, key: &[u8]) -> usize {
        self.entries.partition_point(|(found, _)| &self.bytes[found.clone()] < key)
    }

    pub(super) fn compress(&self) -> Vec<u8> {
        lz4_flex::block::compress_prepend_size(&self.bytes)
    }

    /// The caller must have verified a checksum, because the input states the size to allocate.
    pub(super) fn decompress(compressed: &[u8]) -> io::Result<Self> {
        let bytes = lz4_flex::block::decompress_size_prepended(compressed).map_err(damaged)?;
        let (mut rest, mut entries) = (&bytes[..], Vec::new());
        while !rest.is_empty() {
            let (key, tag) = (take_size(&mut rest)?, take_size(&mut rest)?);
            let start = bytes.len() - rest.len();
            take_bytes(&mut rest, key)?;
            take_bytes(&mut rest, if tag % 2 == 0 { tag / 2 } else { 0 })?;
            entries.push((start..start + key, tag));
        }
        Ok(Self { bytes, entries })
    }

    /// Builds the Bloom filter of the keys.
    pub(super) fn filter(&self) -> Vec<u8> {
        let mut filter = vec![0; self.len() * FILTER_BITS_PER_KEY / 8 + 8];
        for (key, _) in self.entries() {
            for (byte, mask) in probes(key, filter.len()) {
                filter[byte] |= mask;
            }
        }
        filter
    }
}

/// Whether the block of this Bloom filter may have `key`.
pub(super) fn may_contain(filter: &[u8], key: &[u8]) -> bool {
    probes(key, filter.len()).all(|(byte, mask)| filter.get(byte).is_none_or(|it| it & mask != 0))
}

/// The bits of a key in a filter of `bytes` bytes, by double hashing. Part of the on-disk format.
fn probes(key: &[u8], bytes: usize) -> impl Iterator<Item = (usize, u8)> + use<> {
    let hash = u64::from(crc32c::crc32c(key)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let (first, step) = (hash >> 32, (hash & 0xffff_ffff) | 1);
    (0..FILTER_PROBES).map(move |probe| {
        let bit = (((first + probe * step) & 0xffff_ffff) * (8 * bytes as u64)) >> 32;
        (usize::try_from(bit / 8).unwrap_or_default(), 1 << (bit % 8))
    })
}

/// Appends a LEB128 varint.
pub(super) fn put_number(bytes: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        bytes.push(number.to_le_bytes()[0] | 0x80);
        number >>= 7;
    }
    bytes.push(number.to_le_bytes()[0]);
}

pub(super) fn take_number(rest: &mut &[u8]) -> io::Result<u64> {
    let mut number = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = take_bytes(rest, 1)?[0];
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(number);
        }
    }
    Err(damaged("a number is too long"))
}

pub(super) fn take_size(rest: &mut &[u8]) -> io::Result<usize> {
    usize::try_from(take_number(rest)?).map_err(damaged)
}

pub(super) fn take_bytes<'a>(rest: &mut &'a [u8], count: usize) -> io::Result<&'a [u8]> {
    rest.split_off(..count).ok_or_else(|| damaged("a record ends early"))
}

/// The error for stored bytes that are wrong or unreadable.
pub(super) fn damaged(cause: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, cause.to_string())
}
