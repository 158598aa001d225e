//! Archives that are split into chunks, so that versions of a project share their unchanged parts.
//!
//! ```text
//! <id>.list         the SHA-256 of each chunk of an archive, in order
//! <sha256>.chunk    a part of one or more archives
//! ```
//!
//! The content decides where a chunk ends, so an insertion changes only the chunks near it. Tar
//! aligns files to blocks of 512 bytes, which makes a rolling hash unnecessary. A list is written
//! only after its chunks are durable. All functions block.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufReader, Read, Write as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use quorate_model::BundleId;
use ring::digest::{SHA256, digest};

use crate::platform::disk::{create_directory, sync_directory};
use crate::platform::disk_space::{DiskPressure, DiskUsage};
use crate::platform::linux;

const LIST: &str = ".list";
const CHUNK: &str = ".chunk";

/// The name of the file that is being written. The next write replaces a leftover.
const PARTIAL: &str = "partial";

const BLOCK_BYTES: u64 = 512;
const CHUNK_BYTES_MIN: usize = 16 * 1024;
const CHUNK_BYTES_MAX: usize = 128 * 1024;

/// One block in this many can end a chunk, which gives chunks of about 32 KiB.
const BOUNDARY_EVERY: u32 = 32;

/// The split archives on one node.
#[derive(Debug)]
pub(super) struct ChunkStore {
    folder: PathBuf,
    /// Held while chunks are added or deleted.
    writer: Mutex<()>,
    /// Whether a chunk may be in no list.
    has_garbage: AtomicBool,
}

impl ChunkStore {
    pub(super) fn new(folder: PathBuf) -> Self {
        Self { folder, writer: Mutex::default(), has_garbage: AtomicBool::new(true) }
    }

    fn lock(&self) -> MutexGuard<'_, ()> {
        self.writer.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn path(&self, hash: BundleId, suffix: &str) -> PathBuf {
        self.folder.join(format!("{hash}{suffix}"))
    }

    fn hashes(&self, suffix: &str) -> io::Result<BTreeSet<BundleId>> {
        let mut hashes = BTreeSet::new();
        for entry in if_found(fs::read_dir(&self.folder))?.into_iter().flatten() {
            let name = entry?.file_name();
            let hash = name.to_str().and_then(|name| name.strip_suffix(suffix));
            hashes.extend(hash.and_then(|hash| hash.parse::<BundleId>().ok()));
        }
        Ok(hashes)
    }

    /// Lists the archives without verifying them.
    pub(super) fn list(&self) -> io::Result<BTreeSet<BundleId>> {
        self.hashes(LIST)
    }

    pub(super) fn size_of(&self, chunk: BundleId) -> io::Result<u64> {
        Ok(fs::metadata(self.path(chunk, CHUNK))?.len())
    }

    pub(super) fn chunks_of(&self, id: BundleId) -> io::Result<Option<Vec<BundleId>>> {
        let list = if_found(fs::read(self.path(id, LIST)))?;
        Ok(list.map(|list| list.as_chunks().0.iter().copied().map(BundleId).collect()))
    }

    /// Stores an archive durably. Damaged chunks that it shares with other archives are replaced.
    pub(super) fn insert(&self, id: BundleId, archive: File) -> io::Result<()> {
        let _writer = self.lock();
        self.write_archive(id, archive).inspect_err(|_| self.request_sweep())
    }

    fn request_sweep(&self) {
        self.has_garbage.store(true, Ordering::SeqCst);
    }

    fn write_archive(&self, id: BundleId, archive: File) -> io::Result<()> {
        create_directory(&self.folder)?;
        let (mut archive, mut list) = (BufReader::new(archive), Vec::new());
        while let Some(chunk) = next_chunk(&mut archive)? {
            let hash = hash_of(&chunk);
            let path = self.path(hash, CHUNK);
            if !fs::read(&path).is_ok_and(|stored| stored == chunk) {
                self.write(&path, &chunk)?;
            }
            list.extend(hash.0);
        }
        sync_directory(&self.folder)?;
        self.write(&self.path(id, LIST), &list)?;
        sync_directory(&self.folder)
    }

    fn write(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        // The log needs the remaining space.
        if self.pressure_after(0)? == DiskPressure::Full {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let partial = self.folder.join(PARTIAL);
        let mut file = File::create(&partial)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        fs::rename(partial, path)
    }

    fn pressure_after(&self, bytes: u64) -> io::Result<DiskPressure> {
        let mut usage = DiskUsage::of(&self.folder)?;
        usage.bytes_free = usage.bytes_free.saturating_sub(bytes);
        Ok(usage.pressure(DiskPressure::Ample))
    }

    /// Joins the chunks of an archive in a file that has no name. The caller must verify it,
    /// because chunks may be damaged or missing.
    pub(super) fn join(&self, id: BundleId) -> io::Result<Option<File>> {
        let Some(chunks) = self.chunks_of(id)? else { return Ok(None) };
        let mut archive = self.unnamed_file((chunks.len() * CHUNK_BYTES_MAX) as u64)?;
        for hash in chunks {
            let Some(chunk) = if_found(fs::read(self.path(hash, CHUNK)))? else { break };
            archive.write_all(&chunk)?;
        }
        Ok(Some(archive))
    }

    /// Uses memory if the disk has no room, so that a node with a full disk can still be backed up.
    fn unnamed_file(&self, bytes_max: u64) -> io::Result<File> {
        if self.pressure_after(bytes_max)? == DiskPressure::Ample
            && let Ok(file) = linux::unnamed_file(&self.folder)
        {
            return Ok(file);
        }
        linux::memory_file("bundle")
    }

    /// Removes an archive, if it exists. Its chunks stay until the next [`sweep`](Self::sweep).
    pub(super) fn remove(&self, id: BundleId) -> io::Result<()> {
        if if_found(fs::remove_file(self.path(id, LIST)))?.is_some() {
            self.request_sweep();
        }
        Ok(())
    }

    /// Deletes the chunks that no archive uses.
    pub(super) fn sweep(&self) -> io::Result<()> {
        if !self.has_garbage.swap(false, Ordering::SeqCst) {
            return Ok(());
        }
        let _writer = self.lock();
        let mut unused = self.hashes(CHUNK)?;
        for id in self.list()? {
            for hash in self.chunks_of(id)?.unwrap_or_default() {
                unused.remove(&hash);
            }
        }
        unused.into_iter().try_for_each(|hash| fs::remove_file(self.path(hash, CHUNK)))
    }
}

/// Turns the error for a missing file into `None`.
pub(super) fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Returns the hash and the size of each chunk that an archive would be split into.
pub(super) fn measure(archive: File) -> io::Result<Vec<(BundleId, u64)>> {
    let (mut archive, mut chunks) = (BufReader::new(archive), Vec::new());
    while let Some(chunk) = next_chunk(&mut archive)? {
        chunks.push((hash_of(&chunk), chunk.len() as u64));
    }
    Ok(chunks)
}

fn hash_of(chunk: &[u8]) -> BundleId {
    let mut hash = BundleId([0; 32]);
    hash.0.copy_from_slice(digest(&SHA256, chunk).as_ref());
    hash
}

fn next_chunk(archive: &mut impl Read) -> io::Result<Option<Vec<u8>>> {
    let mut chunk = Vec::with_capacity(CHUNK_BYTES_MAX);
    loop {
        let start = chunk.len();
        let is_at_end = archive.by_ref().take(BLOCK_BYTES).read_to_end(&mut chunk)? == 0;
        let is_boundary = chunk.len() >= CHUNK_BYTES_MIN
            && crc32c::crc32c(&chunk[start..]).is_multiple_of(BOUNDARY_EVERY);
        if is_at_end || is_boundary || chunk.len() >= CHUNK_BYTES_MAX {
            return Ok((!chunk.is_empty()).then_some(chunk));
        }
    }
}
