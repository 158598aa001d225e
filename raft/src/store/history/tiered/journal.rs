//! The journal: the catalog, and the synced changes of the write buffers. sled holds it as:
//!
//! ```text
//! catalog   "current"      → version, has a plain store, first and end of the valid changes,
//!                            (number, index offset, length) of each segment, oldest first
//!           "commits"      → the number of commits
//! changes   block number   → block
//! ```
//!
//! Writing the catalog is the only commit point. It is one value, written after all that it names.
//!
//! One bad bit can make sled drop everything after it, silently. Each commit therefore also writes
//! a mirror file, and either copy restores the other. Release 0.2.0 updates neither the mirror nor
//! the number of commits, so sled wins a tie.
//!
//! ```text
//! mirror = number of commits, (length, catalog), (length, block)…, CRC32C
//! ```

use std::collections::VecDeque;
use std::io;
use std::ops::{Bound, Range};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use super::block::{Block, damaged, put_number, take_bytes, take_number, take_size};
use super::buffer::Buffer;
use super::folder::Folder;
use super::segment::SegmentId;
use crate::error::HistoryError;
use crate::platform::kv::Store;

const VERSION: u64 = 1;
const CURRENT: &[u8] = b"current";
const COMMITS: &[u8] = b"commits";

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

#[derive(Debug, Default)]
pub(super) struct Journal {
    /// `None` if the next commit must create it.
    store: Option<Arc<dyn Store>>,
    commits: u64,
    /// The numbers of the blocks to replay.
    valid: Range<u64>,
    /// The compressed blocks in `valid`.
    blocks: VecDeque<Vec<u8>>,
    /// The end of the blocks that are in sled.
    stored: u64,
    /// For each append, the number of its last change and the end of its blocks.
    appends: VecDeque<(u64, u64)>,
    /// The number of the last change that was appended.
    pub(super) sequence: u64,
}

/// A journal, its catalog and its replayed changes.
type Recovered = (Journal, Catalog, Buffer);

impl Journal {
    /// Reads the newer of the readable copies.
    pub(super) fn recover(folder: &dyn Folder) -> io::Result<Recovered> {
        let mirror = folder.mirror().and_then(|bytes| Self::from_mirror(&bytes));
        let (cause, mirror) = match (guarded(|| Self::from_sled(folder.recent()?)), mirror) {
            (Ok(sled), Ok(mirror)) if sled.0.commits < mirror.0.commits => {
                (damaged("its last changes are missing"), mirror)
            }
            (Err(error), Ok(mirror)) => (error, mirror),
            (sled, _) => return sled,
        };
        tracing::error!(%cause, "the history's journal is damaged; using its second copy");
        Ok(mirror)
    }

    fn from_sled(store: Arc<dyn Store>) -> io::Result<Recovered> {
        let get =
            |tree, key: &[u8]| store.tree(tree).and_then(|tree| tree.get(key)).map_err(failed);
        let catalog = get("catalog", CURRENT)?;
        let catalog = catalog.ok_or_else(|| damaged("the list of its segments is missing"))?;
        let commits = get("catalog", COMMITS)?.and_then(|bytes| bytes.try_into().ok());
        let mut found = Self::replay(commits.map_or(0, u64::from_be_bytes), &catalog, |number| {
            let block = get("changes", &number.to_be_bytes())?;
            block.ok_or_else(|| damaged("some of its recent changes are missing"))
        })?;
        (found.0.store, found.0.stored) = (Some(store), found.0.valid.end);
        Ok(found)
    }

    fn from_mirror(bytes: &[u8]) -> io::Result<Recovered> {
        let parts = bytes.split_last_chunk();
        let parts = parts.filter(|(rest, sum)| crc32c::crc32c(rest).to_le_bytes() == **sum);
        let (mut rest, _) = parts.ok_or_else(|| damaged("the checksum is wrong"))?;
        let commits = take_number(&mut rest)?;
        let mut next = || {
            let length = take_size(&mut rest)?;
            take_bytes(&mut rest, length).map(<[u8]>::to_vec)
        };
        Self::replay(commits, &next()?, |_| next())
    }

    fn replay(
        commits: u64,
        mut catalog: &[u8],
        mut read_block: impl FnMut(u64) -> io::Result<Vec<u8>>,
    ) -> io::Result<Recovered> {
        let rest = &mut catalog;
        let version = take_number(rest)?;
        if version != VERSION {
            return Err(damaged(format!("a newer release wrote its layout {version}")));
        }
        let mut catalog = Catalog { has_plain: take_number(rest)? != 0, segments: Vec::new() };
        let valid = take_number(rest)?..take_number(rest)?;
        while !rest.is_empty() {
            let (number, index_at) = (take_number(rest)?, take_number(rest)?);
            catalog.segments.push(SegmentId { number, index_at, length: take_number(rest)? });
        }
        let (mut journal, mut buffer) =
            (Self { commits, valid, ..Self::default() }, Buffer::default());
        for number in journal.valid.clone() {
            let block = read_block(number)?;
            Block::decompress(&block)?.entries().for_each(|(key, it)| buffer.apply(key, it));
            buffer.bytes += BLOCK_WEIGHT;
            journal.blocks.push_back(block);
        }
        journal.append(&[], buffer.sequence);
        Ok((journal, catalog, buffer))
    }

    /// Adds the changes of one buffer up to number `sequence`. They count after the next commit.
    pub(super) fn append(&mut self, blocks: &[Block], sequence: u64) {
        self.blocks.extend(blocks.iter().map(Block::compress));
        self.valid.end += blocks.len() as u64;
        if sequence > self.sequence {
            self.appends.push_back((sequence, self.valid.end));
            self.sequence = sequence;
        }
    }

    /// Drops the changes up to number `sequence`, the end of a buffer, with the next commit.
    pub(super) fn release(&mut self, sequence: u64) {
        while let Some((_, end)) = self.appends.pop_front_if(|(last, _)| *last <= sequence) {
            self.blocks.drain(..(self.valid.start..end).count());
            self.valid.start = end;
        }
    }

    /// Makes `catalog` and the appended changes durable, atomically.
    pub(super) fn commit(&mut self, folder: &dyn Folder, catalog: &Catalog) -> io::Result<()> {
        self.commits += 1;
        if let Some(store) = self.store.take() {
            match guarded(|| self.write_sled(store, catalog)) {
                Ok(()) => {
                    self.update_mirror(folder, catalog);
                    return Ok(());
                }
                Err(error) => {
                    tracing::error!(%error, "the history's journal failed; recreating it")
                }
            }
        }
        // This writes everything to new files, so it is safe even after a failed fsync.
        folder.write_mirror(&self.encode_mirror(catalog))?;
        self.create(folder, catalog)
    }

    /// Replaces the copy in sled.
    pub(super) fn create(&mut self, folder: &dyn Folder, catalog: &Catalog) -> io::Result<()> {
        folder.delete_recent()?;
        self.stored = 0;
        self.write_sled(folder.recent()?, catalog)
    }

    /// Rewrites a copy that is known to be bad. `catalog` must be that of the last commit.
    pub(super) fn restore_copies(&mut self, folder: &dyn Folder, catalog: &Catalog) {
        if !folder.mirror().is_ok_and(|found| found == self.encode_mirror(catalog)) {
            self.update_mirror(folder, catalog);
        }
        if self.store.is_none()
            && let Err(error) = self.create(folder, catalog)
        {
            tracing::warn!(%error, "could not recreate the history's journal");
        }
    }

    /// A full disk must not stop the node, and an outdated mirror is detected like any lost change.
    fn update_mirror(&self, folder: &dyn Folder, catalog: &Catalog) {
        if let Err(error) = folder.write_mirror(&self.encode_mirror(catalog)) {
            tracing::warn!(%error, "could not write the second copy of the history's journal");
        }
    }

    fn write_sled(&mut self, store: Arc<dyn Store>, catalog: &Catalog) -> io::Result<()> {
        let changes = store.tree("changes").map_err(failed)?;
        let blocks = self.valid.clone().zip(&self.blocks);
        for (number, block) in blocks.filter(|&(number, _)| number >= self.stored) {
            changes.insert(&number.to_be_bytes(), block.clone()).map_err(failed)?;
        }
        let tree = store.tree("catalog").map_err(failed)?;
        tree.insert(CURRENT, self.encode_catalog(catalog)).map_err(failed)?;
        tree.insert(COMMITS, self.commits.to_be_bytes().to_vec()).map_err(failed)?;
        store.sync().map_err(failed)?;
        let released = (Bound::Unbounded, Bound::Excluded(self.valid.start.to_be_bytes().to_vec()));
        for pair in changes.range(released) {
            changes.remove(&pair.map_err(failed)?.0).map_err(failed)?;
        }
        store.secure_room();
        (self.store, self.stored) = (Some(store), self.valid.end);
        Ok(())
    }

    fn encode_catalog(&self, catalog: &Catalog) -> Vec<u8> {
        let head = [VERSION, catalog.has_plain.into(), self.valid.start, self.valid.end];
        let segments = catalog.segments.iter().flat_map(|id| [id.number, id.index_at, id.length]);
        let mut bytes = Vec::new();
        head.into_iter().chain(segments).for_each(|number| put_number(&mut bytes, number));
        bytes
    }

    fn encode_mirror(&self, catalog: &Catalog) -> Vec<u8> {
        let mut bytes = Vec::new();
        put_number(&mut bytes, self.commits);
        for part in [&self.encode_catalog(catalog)].into_iter().chain(&self.blocks) {
            put_number(&mut bytes, part.len() as u64);
            bytes.extend_from_slice(part);
        }
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        bytes
    }
}

/// Sled often panics on corrupt files instead of returning an error.
fn guarded<T>(work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|_| Err(damaged("its files are corrupt")))
}

/// Converts an error of sled. Such an error is never retried.
pub(super) fn failed(error: HistoryError) -> io::Error {
    io::Error::other(error.0)
}
