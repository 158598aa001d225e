//! Segment files: immutable, sorted, compressed and checksummed.
//!
//! ```text
//! file   = "QRTHIST1", (frame(Bloom filter), frame(block))…, frame(index)
//! frame  = payload, CRC32C of the segment's number, the frame's offset and the payload
//! index  = raw bytes, garbage bytes, (filter length, block length, key length, last key)…
//! ```
//!
//! Only the index is held in memory: about 40 bytes for each block.
//!
//! Filters and the index can be derived from the blocks, so only a damaged block loses data. Reads
//! skip such a block, and report the trees that it covered.

mod salvage;

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use super::block::{
    Block, Change, damaged, may_contain, put_number, take_bytes, take_number, take_size,
};
use crate::platform::damage::{Damage, TreeSet};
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
    /// `None` if the file cannot be opened.
    file: Option<Arc<dyn DiskFile>>,
    path: PathBuf,
    /// The encoded index, which holds the keys.
    index: Vec<u8>,
    places: Vec<Place>,
    /// The first fault found in the file.
    fault: OnceLock<String>,
    /// Blocks that failed once. They are never read again, even from the cache, because a repair
    /// fetches only the records that it cannot read.
    lost: Mutex<BTreeSet<usize>>,
    reports: Arc<Damage>,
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
    fn open(disk: &dyn Disk, id: SegmentId, reports: &Arc<Damage>) -> io::Result<Self> {
        let name = file_name(id.number);
        let path = disk.path(&name);
        let file = disk.open(&name).map_err(|error| {
            io::Error::new(error.kind(), format!("could not open {}: {error}", path.display()))
        })?;
        let mut segment = Self::empty(id, Some(Arc::clone(&file)), path, reports);
        let length = file.length()?;
        if length != id.length {
            return Err(segment.damage(&format!("it has {length} bytes, not {}", id.length)));
        }
        let mut magic = [0; MAGIC.len()];
        file.read_at(0, &mut magic)?;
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

    fn empty(
        id: SegmentId,
        file: Option<Arc<dyn DiskFile>>,
        path: PathBuf,
        reports: &Arc<Damage>,
    ) -> Self {
        Self {
            id,
            raw_bytes: 0,
            garbage: 0,
            file,
            path,
            index: Vec::new(),
            places: Vec::new(),
            fault: OnceLock::new(),
            lost: Mutex::default(),
            reports: Arc::clone(reports),
        }
    }

    /// The block that holds `key`, unless it is lost or the segment certainly does not have the key.
    pub(super) fn block_of(&self, key: &[u8], cache: &Cache) -> Option<Arc<Block>> {
        let at = self.seek(key);
        self.places.get(at)?;
        let is_excluded = cache.get(self.id.number, at).is_none()
            && self.filter(at).is_some_and(|filter| !may_contain(&filter, key));
        if is_excluded { None } else { self.block(at, Some(cache)) }
    }

    /// Reads the intact blocks from the one that would hold `from`.
    pub(super) fn blocks<'a>(
        &'a self,
        from: &[u8],
        cache: Option<&'a Cache>,
    ) -> impl Iterator<Item = io::Result<Arc<Block>>> + use<'a> {
        (self.seek(from)..self.places.len()).filter_map(move |at| self.block(at, cache)).map(Ok)
    }

    /// Verifies every checksum. Returns `false` as soon as `pace` does.
    pub(super) fn scrub(&self, pace: &mut dyn FnMut(u64) -> bool) -> bool {
        self.places.iter().enumerate().all(|(at, place)| {
            self.filter(at);
            if let Err(error) = self.compressed(at) {
                self.lose(at, &error);
            }
            pace(u64::from(place.filter_bytes) + u64::from(place.block_bytes))
        })
    }

    /// Verifies that a restart could open the file. The open handle would hide a deletion.
    pub(super) fn reopen(&self, disk: &dyn Disk) -> io::Result<()> {
        Self::open(disk, self.id, &self.reports).map(drop)
    }

    /// The reason why the file must be rewritten, if any.
    pub(super) fn fault(&self) -> Option<&String> {
        self.fault.get()
    }

    pub(super) fn note_fault(&self, error: &io::Error) {
        if self.fault.set(error.to_string()).is_ok() {
            tracing::error!(%error, "a history file is damaged; its intact blocks stay in use");
        }
    }

    fn lose(&self, at: usize, error: &io::Error) {
        // Report under the lock, so that no other reader skips the block before that.
        let mut lost = self.lost();
        if lost.insert(at) {
            self.note_fault(error);
            self.reports.report(TreeSet::span(self.tree_before(at), self.tree_before(at + 1)));
        }
    }

    fn lost(&self) -> MutexGuard<'_, BTreeSet<usize>> {
        self.lost.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The tree of the last key before block `at`.
    fn tree_before(&self, at: usize) -> u8 {
        self.places[..at].last().map_or(0, |place| self.index[place.key_at as usize])
    }

    fn seek(&self, key: &[u8]) -> usize {
        self.places.partition_point(|place| {
            &self.index[place.key_at as usize..][..place.key_bytes as usize] < key
        })
    }

    fn filter(&self, at: usize) -> Option<Vec<u8>> {
        let Place { filter_at, filter_bytes, .. } = self.places[at];
        self.frame(filter_at, filter_bytes).inspect_err(|error| self.note_fault(error)).ok()
    }

    fn compressed(&self, at: usize) -> io::Result<Vec<u8>> {
        let Place { filter_at, filter_bytes, block_bytes, .. } = self.places[at];
        self.frame(filter_at + u64::from(filter_bytes), block_bytes)
    }

    fn block(&self, at: usize, cache: Option<&Cache>) -> Option<Arc<Block>> {
        if self.fault().is_some() && self.lost().contains(&at) {
            return None;
        }
        if let Some(block) = cache.and_then(|cache| cache.get(self.id.number, at)) {
            return Some(block);
        }
        let block = self.compressed(at).and_then(|compressed| Block::decompress(&compressed));
        let block = Arc::new(block.inspect_err(|error| self.lose(at, error)).ok()?);
        if let Some(cache) = cache {
            cache.put(self.id.number, at, &block);
        }
        Some(block)
    }

    fn frame(&self, at: u64, length: u32) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; length as usize];
        let read = self.file.as_ref().ok_or(io::ErrorKind::NotFound)?.read_at(at, &mut bytes);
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
    pub(super) fn finish(mut self, reports: &Arc<Damage>) -> io::Result<Option<Arc<Segment>>> {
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
        let segment = Segment::open(&*self.disk, id, reports)?;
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
    if let Err(error) = disk.delete(&name)
        && error.kind() != io::ErrorKind::NotFound
    {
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
