//! The part of the store that is in sled: the catalog, and the synced changes of the write buffers.
//!
//! ```text
//! catalog   "current"      → version, has a plain store, first and end of the valid changes,
//!                            (number, index offset, length) of each segment, oldest first
//! changes   block number   → block
//! ```
//!
//! Writing the catalog is the only commit point. It is one value, written after all that it names.

use std::collections::VecDeque;
use std::io;
use std::ops::{Bound, Range};
use std::sync::Arc;

use super::block::{Block, damaged, put_number, take_number};
use super::buffer::Buffer;
use super::segment::SegmentId;
use crate::error::HistoryError;
use crate::platform::kv::{Store, Tree};

const VERSION: u64 = 1;
const CURRENT: &[u8] = b"current";

/// Each block counts at least this much towards the size of its buffer. This bounds the number of
/// blocks on a node that syncs often and writes little.
pub(super) const BLOCK_WEIGHT: usize = 2 << 10;

/// The layers below the write buffers.
#[derive(Debug, Default)]
pub(super) struct Catalog {
    pub(super) has_plain: bool,
    /// Oldest first.
    pub(super) segments: Vec<SegmentId>,
}

#[derive(Debug)]
pub(super) struct Journal {
    store: Arc<dyn Store>,
    catalog: Box<dyn Tree>,
    changes: Box<dyn Tree>,
    /// The numbers of the blocks to replay.
    valid: Range<u64>,
    /// For each append, the number of its last change and the end of its blocks.
    appends: VecDeque<(u64, u64)>,
    /// The number of the last change that was appended.
    pub(super) sequence: u64,
}

impl Journal {
    pub(super) fn new(store: Arc<dyn Store>) -> io::Result<Self> {
        Ok(Self {
            catalog: store.tree("catalog").map_err(failed)?,
            changes: store.tree("changes").map_err(failed)?,
            store,
            valid: 0..0,
            appends: VecDeque::new(),
            sequence: 0,
        })
    }

    /// Reads the catalog, and replays the changes into a buffer.
    pub(super) fn recover(&mut self) -> io::Result<(Catalog, Buffer)> {
        let bytes = self.catalog.get(CURRENT).map_err(failed)?;
        let bytes = bytes.ok_or_else(|| damaged("the list of its segments is missing"))?;
        let rest = &mut &bytes[..];
        let version = take_number(rest)?;
        if version != VERSION {
            return Err(damaged(format!("a newer release wrote its layout {version}")));
        }
        let mut catalog = Catalog { has_plain: take_number(rest)? != 0, segments: Vec::new() };
        self.valid = take_number(rest)?..take_number(rest)?;
        while !rest.is_empty() {
            let (number, index_at) = (take_number(rest)?, take_number(rest)?);
            catalog.segments.push(SegmentId { number, index_at, length: take_number(rest)? });
        }
        let mut buffer = Buffer::default();
        for number in self.valid.clone() {
            let block = self.changes.get(&number.to_be_bytes()).map_err(failed)?;
            let block = block.ok_or_else(|| damaged("some of its recent changes are missing"))?;
            Block::decompress(&block)?.entries().for_each(|(key, it)| buffer.apply(key, it));
            buffer.bytes += BLOCK_WEIGHT;
        }
        self.append(&[], buffer.sequence)?;
        Ok((catalog, buffer))
    }

    /// Adds the changes of one buffer up to number `sequence`. They count after the next commit.
    pub(super) fn append(&mut self, blocks: &[Block], sequence: u64) -> io::Result<()> {
        for block in blocks {
            self.changes.insert(&self.valid.end.to_be_bytes(), block.compress()).map_err(failed)?;
            self.valid.end += 1;
        }
        if sequence > self.sequence {
            self.appends.push_back((sequence, self.valid.end));
            self.sequence = sequence;
        }
        Ok(())
    }

    /// Drops the changes up to number `sequence`, the end of a buffer, with the next commit.
    pub(super) fn release(&mut self, sequence: u64) {
        while let Some((_, end)) = self.appends.pop_front_if(|(last, _)| *last <= sequence) {
            self.valid.start = end;
        }
    }

    /// Makes `catalog` and the appended changes durable, atomically.
    pub(super) fn commit(&self, catalog: &Catalog) -> io::Result<()> {
        let head = [VERSION, catalog.has_plain.into(), self.valid.start, self.valid.end];
        let segments = catalog.segments.iter().flat_map(|id| [id.number, id.index_at, id.length]);
        let mut bytes = Vec::new();
        head.into_iter().chain(segments).for_each(|number| put_number(&mut bytes, number));
        self.catalog.insert(CURRENT, bytes).map_err(failed)?;
        self.store.sync().map_err(failed)?;
        let released = (Bound::Unbounded, Bound::Excluded(self.valid.start.to_be_bytes().to_vec()));
        for pair in self.changes.range(released) {
            self.changes.remove(&pair.map_err(failed)?.0).map_err(failed)?;
        }
        self.store.secure_room();
        Ok(())
    }
}

/// Converts an error of sled. Such an error is never retried.
pub(super) fn failed(error: HistoryError) -> io::Error {
    io::Error::other(error.0)
}
