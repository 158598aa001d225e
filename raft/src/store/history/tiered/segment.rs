//! Segment files: immutable, sorted, compressed and checksummed.
//!
//! ```text
//! file   = "QRTHIST1", (frame(Bloom filter), frame(block))…, frame(index)
//! frame  = payload, CRC32C of the segment's number, the frame's offset and the payload
//! index  = raw bytes, garbage bytes, (filter length, block length, key length, last key)…
//! ```
//!
//! Only the index is held in memory: about 40 bytes for each block.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use super::block::{
    Block, Change, damaged, may_contain, put_number, take_bytes, take_number, take_size,
};
use crate::platform::disk::{Disk, DiskFile};

const MAGIC: &[u8] = b"QRTHIST1";
const SUFFIX: &str = ".segment";
const CHECKSUM_BYTES: usize = 4;

/// Output is written in pieces of this size.
const WRITE_BYTES: usize = 256 << 10;

/// A long file is fsynced at this interval, so that no single fsync stalls the log's writes.
const SYNC_BYTES: u64 = 4 << 20;

/// The cache holds this many blocks, and none that is larger than [`CACHED_BYTES_MAX`].
const CACHE_SLOTS: usize = 128;
const CACHED_BYTES_MAX: usize = 64 << 10;

/// The catalog's record of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SegmentId {
    pub(super) number: u64,
    pub(super) index_at: u64,
    pub(super) length: u64,
}

pub(super) fn file_name(number: u64) -> String {
    format!("{number:012}{SUFFIX}")
}

pub(super) fn parse_file_name(name: &str) -> Option<u64> {
    name.strip_suffix(SUFFIX)?.parse().ok()
}

#[derive(Debug)]
pub(super) struct Segment {
    pub(super) id: SegmentId,
    /// The uncompressed size of the blocks.
    pub(super) raw_bytes: u64,
    /// The sum of [`Change::garbage`].
    pub(super) garbage: u64,
    file: Arc<dyn DiskFile>,
    path: PathBuf,
    /// The encoded index, which holds the keys.
    index: Vec<u8>,
    places: Vec<Place>,
}

/// The position of a block in the file, and of its last key in the index.
#[derive(Debug)]
struct Place {
    filter_at: u64,
    filter_bytes: u32,
    block_bytes: u32,
    key_at: u32,
    key_bytes: u32,
}

impl Segment {
    /// Opens a segment and verifies its length and its index.
    pub(super) fn open(disk: &dyn Disk, id: SegmentId) -> io::Result<Self> {
        let name = file_name(id.number);
        let path = disk.path(&name);
        let file = disk.open(&name).map_err(|error| {
            io::Error::new(error.kind(), format!("could not open {}: {error}", path.display()))
        })?;
        let (index, places) = (Vec::new(), Vec::new());
        let mut segment = Self { id, raw_bytes: 0, garbage: 0, file, path, index, places };
        let length = segment.file.length()?;
        if length != id.length {
            return Err(segment.damage(&format!("it has {length} bytes, not {}", id.length)));
        }
        let mut magic = [0; MAGIC.len()];
        segment.file.read_at(0, &mut magic)?;
        if magic != MAGIC {
            return Err(segment.damage("it does not begin like a segment"));
        }
        let index = segment.frame(id.index_at, narrow(length.saturating_sub(id.index_at))?)?;
        let (mut rest, mut filter_at) = (&index[..], MAGIC.len() as u64);
        (segment.raw_bytes, segment.garbage) = (take_number(&mut rest)?, take_number(&mut rest)?);
        while !rest.is_empty() {
            let filter_bytes = narrow(take_number(&mut rest)?)?;
            let block_bytes = narrow(take_number(&mut rest)?)?;
            let key_bytes = take_size(&mut rest)?;
            let key_at = narrow((index.len() - rest.len()) as u64)?;
            let key_bytes = narrow(take_bytes(&mut rest, key_bytes)?.len() as u64)?;
            segment.places.push(Place { filter_at, filter_bytes, block_bytes, key_at, key_bytes });
            filter_at += u64::from(filter_bytes) + u64::from(block_bytes);
        }
        segment.places.shrink_to_fit();
        segment.index = index;
        Ok(segment)
    }

    /// The block that holds `key`, unless the segment certainly does not have the key.
    pub(super) fn block_of(&self, key: &[u8], cache: &Cache) -> io::Result<Option<Arc<Block>>> {
        let at = self.seek(key);
        let Some(place) = self.places.get(at) else { return Ok(None) };
        if let Some(block) = cache.get(self.id.number, at) {
            return Ok(Some(block));
        }
        let filter = self.frame(place.filter_at, place.filter_bytes)?;
        may_contain(&filter, key).then(|| self.block(at, Some(cache))).transpose()
    }

    /// Reads the blocks from the one that would hold `from`.
    pub(super) fn blocks<'a>(
        &'a self,
        from: &[u8],
        cache: Option<&'a Cache>,
    ) -> impl Iterator<Item = io::Result<Arc<Block>>> + use<'a> {
        (self.seek(from)..self.places.len()).map(move |at| self.block(at, cache))
    }

    /// Verifies every checksum.
    pub(super) fn check(&self) -> io::Result<()> {
        self.places.iter().try_for_each(|place| {
            self.frame(place.filter_at, place.filter_bytes)?;
            self.frame(place.filter_at + u64::from(place.filter_bytes), place.block_bytes).map(drop)
        })
    }

    fn seek(&self, key: &[u8]) -> usize {
        self.places.partition_point(|place| {
            &self.index[place.key_at as usize..][..place.key_bytes as usize] < key
        })
    }

    fn block(&self, at: usize, cache: Option<&Cache>) -> io::Result<Arc<Block>> {
        if let Some(block) = cache.and_then(|cache| cache.get(self.id.number, at)) {
            return Ok(block);
        }
        let Place { filter_at, filter_bytes, block_bytes, .. } = self.places[at];
        let compressed = self.frame(filter_at + u64::from(filter_bytes), block_bytes)?;
        let block = Arc::new(Block::decompress(&compressed)?);
        if let Some(cache) = cache {
            cache.put(self.id.number, at, &block);
        }
        Ok(block)
    }

    fn frame(&self, at: u64, length: u32) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; length as usize];
        // A failed read counts as damage, or a merge would stop the node again after each start.
        let read = self.file.read_at(at, &mut bytes);
        read.map_err(|error| self.damage(&format!("reading at byte {at} failed: {error}")))?;
        let payload = bytes.len().saturating_sub(CHECKSUM_BYTES);
        if bytes[payload..] != checksum(self.id.number, at, &bytes[..payload]) {
            return Err(self.damage(&format!("the checksum of the frame at byte {at} is wrong")));
        }
        bytes.truncate(payload);
        Ok(bytes)
    }

    fn damage(&self, cause: &str) -> io::Error {
        damaged(format!("{} is damaged: {cause}", self.path.display()))
    }
}

fn narrow(number: u64) -> io::Result<u32> {
    u32::try_from(number).map_err(|_| io::Error::other("a frame is larger than 4 GiB"))
}

/// The position is included, so that a frame in the wrong place or file is detected.
fn checksum(number: u64, at: u64, payload: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let position = (u128::from(number) << 64 | u128::from(at)).to_le_bytes();
    crc32c::crc32c_append(crc32c::crc32c(&position), payload).to_le_bytes()
}

/// Writes a segment. Dropping the writer before it has finished deletes the file.
#[derive(Debug)]
pub(super) struct SegmentWriter {
    disk: Arc<dyn Disk>,
    file: Arc<dyn DiskFile>,
    number: u64,
    block_bytes: usize,
    block: Block,
    /// Frames that follow the `written` bytes.
    pending: Vec<u8>,
    written: u64,
    synced: u64,
    index: Vec<u8>,
    raw_bytes: u64,
    garbage: u64,
    is_kept: bool,
}

impl SegmentWriter {
    pub(super) fn create(disk: Arc<dyn Disk>, number: u64, block_bytes: usize) -> io::Result<Self> {
        Ok(Self {
            file: disk.create(&file_name(number))?,
            disk,
            number,
            block_bytes,
            block: Block::default(),
            pending: MAGIC.to_vec(),
            written: 0,
            synced: 0,
            index: Vec::new(),
            raw_bytes: 0,
            garbage: 0,
            is_kept: false,
        })
    }

    /// Appends a change, whose key must be greater than all keys so far.
    pub(super) fn push(&mut self, key: &[u8], change: Change<'_>) -> io::Result<()> {
        // A large value gets its own block, so that reading its neighbours stays cheap.
        if change.value().is_some_and(|value| value.len() >= self.block_bytes) {
            self.end_block()?;
        }
        self.block.push(key, change);
        self.garbage += change.garbage(key) as u64;
        if self.block.bytes() >= self.block_bytes { self.end_block() } else { Ok(()) }
    }

    /// Makes the file durable and opens it. Returns `None` if it has no entries.
    pub(super) fn finish(mut self) -> io::Result<Option<Arc<Segment>>> {
        self.end_block()?;
        if self.index.is_empty() {
            return Ok(None);
        }
        let mut index = Vec::new();
        put_number(&mut index, self.raw_bytes);
        put_number(&mut index, self.garbage);
        index.append(&mut self.index);
        let index_at = self.written + self.pending.len() as u64;
        self.frame(&index)?;
        self.write()?;
        self.sync()?;
        self.disk.sync_directory().map_err(io::Error::other)?;
        let id = SegmentId { number: self.number, index_at, length: self.written };
        let segment = Segment::open(&*self.disk, id)?;
        self.is_kept = true;
        Ok(Some(Arc::new(segment)))
    }

    fn end_block(&mut self) -> io::Result<()> {
        let block = std::mem::take(&mut self.block);
        let Some(last) = block.len().checked_sub(1).and_then(|at| block.key(at)) else {
            return Ok(());
        };
        for payload in [block.filter(), block.compress()] {
            let length = self.frame(&payload)?;
            put_number(&mut self.index, length.into());
        }
        put_number(&mut self.index, last.len() as u64);
        self.index.extend_from_slice(last);
        self.raw_bytes += block.bytes() as u64;
        if self.pending.len() >= WRITE_BYTES {
            self.write()?;
        }
        if self.written - self.synced >= SYNC_BYTES { self.sync() } else { Ok(()) }
    }

    fn frame(&mut self, payload: &[u8]) -> io::Result<u32> {
        let at = self.written + self.pending.len() as u64;
        self.pending.extend_from_slice(payload);
        self.pending.extend_from_slice(&checksum(self.number, at, payload));
        narrow((payload.len() + CHECKSUM_BYTES) as u64)
    }

    fn write(&mut self) -> io::Result<()> {
        self.file.write_at(self.written, &self.pending)?;
        self.written += self.pending.len() as u64;
        self.pending.clear();
        Ok(())
    }

    /// Erases the kind of the error, because a failed fsync is fatal even on a full disk.
    fn sync(&mut self) -> io::Result<()> {
        self.synced = self.written;
        self.file.sync().map_err(io::Error::other)
    }
}

impl Drop for SegmentWriter {
    fn drop(&mut self) {
        if !self.is_kept {
            delete(&*self.disk, self.number);
        }
    }
}

/// Deletes a segment that the catalog does not list. The next start retries after a failure.
pub(super) fn delete(disk: &dyn Disk, number: u64) {
    let name = file_name(number);
    if let Err(error) = disk.delete(&name) {
        let file = disk.path(&name);
        tracing::warn!(file = %file.display(), %error, "could not delete an unused history file");
    }
}

/// A block with its segment's number and its position in that segment.
type Cached = Option<(u64, usize, Arc<Block>)>;

/// A direct-mapped cache of decompressed blocks.
#[derive(Debug)]
pub(super) struct Cache(Vec<Mutex<Cached>>);

impl Cache {
    pub(super) fn new() -> Self {
        Self((0..CACHE_SLOTS).map(|_| Mutex::default()).collect())
    }

    fn get(&self, segment: u64, at: usize) -> Option<Arc<Block>> {
        let slot = self.slot(segment, at).lock().unwrap_or_else(PoisonError::into_inner);
        let (found, position, block) = slot.as_ref()?;
        ((*found, *position) == (segment, at)).then(|| Arc::clone(block))
    }

    fn put(&self, segment: u64, at: usize, block: &Arc<Block>) {
        if block.bytes() <= CACHED_BYTES_MAX {
            let mut slot = self.slot(segment, at).lock().unwrap_or_else(PoisonError::into_inner);
            *slot = Some((segment, at, Arc::clone(block)));
        }
    }

    fn slot(&self, segment: u64, at: usize) -> &Mutex<Cached> {
        let spread = segment.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes()[0];
        &self.0[(usize::from(spread) + at) % CACHE_SLOTS]
    }
}
