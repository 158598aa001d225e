//! The storage engine interface for the history: persistent ordered maps of bytes.

use std::fmt::Debug;
use std::fs::{File, OpenOptions};
use std::io;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::damage::Damage;
use super::linux::allocate_past_end;
use crate::error::HistoryError;

/// Size of sled's page cache. Sled counts encoded bytes, and needs about three times as much memory.
const CACHE_BYTES: u64 = 16 << 20;

/// Sled's data file.
const PAGES_FILE: &str = "db";

/// Sled's directory for large pages.
const BLOBS_DIRECTORY: &str = "blobs";

/// Bytes preallocated past the end of the data file: a few sled segments.
const AHEAD_BYTES: u64 = 4 << 20;

/// A key and its value.
pub type Pair = Result<(Vec<u8>, Vec<u8>), HistoryError>;

/// A key range.
pub type Range = (Bound<Vec<u8>>, Bound<Vec<u8>>);

/// A set of ordered maps. Changes are durable only after a sync. A crash preserves some prefix of
/// the unsynced changes.
pub trait Store: Debug + Send + Sync {
    /// Opens a map, creating it if needed.
    ///
    /// # Errors
    ///
    /// If the store cannot be read.
    fn tree(&self, name: &str) -> Result<Box<dyn Tree>, HistoryError>;

    /// Makes every change so far durable.
    ///
    /// # Errors
    ///
    /// If the flush or fsync fails.
    fn sync(&self) -> Result<(), HistoryError>;

    /// Preallocates disk space for upcoming writes, for stores that cannot wait on a full disk.
    fn secure_room(&self) {}

    /// Allows the store to change to the layout of format 2, which release 0.1.0 cannot read.
    ///
    /// # Errors
    ///
    /// If the new files cannot be written.
    fn upgrade(&self) -> Result<(), HistoryError> {
        Ok(())
    }

    /// Verifies the checksums that opening the store does not.
    ///
    /// # Errors
    ///
    /// If the store is damaged or cannot be read.
    fn check(&self) -> Result<(), HistoryError> {
        Ok(())
    }

    /// Returns the record of the data that reads have skipped.
    fn damage(&self) -> Arc<Damage> {
        Arc::default()
    }

    /// Reads every file to find [`damage`](Self::damage). Passes the size of each read to `pace`,
    /// and stops when that returns `false`.
    fn scrub(&self, _pace: &mut dyn FnMut(u64) -> bool) {}

    /// Replaces damaged files in the background, unless [`damage`](Self::damage) is unrepaired.
    fn rewrite_damaged(&self) {}
}

/// An ordered map of bytes.
pub trait Tree: Debug + Send + Sync {
    /// The value of a key.
    ///
    /// # Errors
    ///
    /// If it cannot be read.
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, HistoryError>;

    /// Whether a key exists.
    ///
    /// # Errors
    ///
    /// If it cannot be read.
    fn contains(&self, key: &[u8]) -> Result<bool, HistoryError>;

    /// Sets the value of a key.
    ///
    /// # Errors
    ///
    /// If it cannot be written.
    fn insert(&self, key: &[u8], value: Vec<u8>) -> Result<(), HistoryError>;

    /// Removes a key if it exists.
    ///
    /// # Errors
    ///
    /// If it cannot be written.
    fn remove(&self, key: &[u8]) -> Result<(), HistoryError>;

    /// Like [`remove`](Self::remove). The size of the value tells the store when compacting is
    /// worthwhile.
    ///
    /// # Errors
    ///
    /// If it cannot be written.
    fn remove_sized(&self, key: &[u8], _value_bytes: usize) -> Result<(), HistoryError> {
        self.remove(key)
    }

    /// Removes every key.
    ///
    /// # Errors
    ///
    /// If it cannot be written.
    fn clear(&self) -> Result<(), HistoryError>;

    /// Iterates over a range in key order. Concurrent changes may or may not be visible.
    fn range(&self, range: Range) -> Box<dyn Iterator<Item = Pair> + Send>;
}

/// The unbounded range.
pub(crate) const ALL: Range = (Bound::Unbounded, Bound::Unbounded);

/// Every key that begins with `prefix`, in order.
pub(crate) fn scan(tree: &dyn Tree, prefix: &[u8]) -> impl Iterator<Item = Pair> + use<> {
    // An upper bound keeps the store from reading past the prefix, through deleted keys.
    let end = prefix.iter().rposition(|&byte| byte < u8::MAX);
    let end = end.map(|last| [&prefix[..last], &[prefix[last] + 1]].concat());
    tree.range((Bound::Included(prefix.to_vec()), end.map_or(Bound::Unbounded, Bound::Excluded)))
}

/// A store backed by a sled directory.
#[derive(Debug)]
pub(crate) struct SledStore {
    dir: PathBuf,
    db: sled::Db,
    /// The length of the data file at the last preallocation.
    secured_at: AtomicU64,
}

impl SledStore {
    /// Opens the store in `dir`, creating it if needed.
    pub(crate) fn open(dir: &Path) -> Result<Self, HistoryError> {
        Self::with_cache(dir, CACHE_BYTES)
    }

    /// Like [`open`](Self::open), with a page cache of this size.
    pub(crate) fn with_cache(dir: &Path, bytes: u64) -> Result<Self, HistoryError> {
        let config = sled::Config::new().path(dir).cache_capacity(bytes).flush_every_ms(None);
        let secured_at = AtomicU64::new(u64::MAX);
        Ok(Self { dir: dir.to_owned(), db: config.open()?, secured_at })
    }

    /// The size of the pages of the store in `dir`. A file that cannot be read counts as empty.
    pub(crate) fn bytes_in(dir: &Path) -> u64 {
        let blobs = std::fs::read_dir(dir.join(BLOBS_DIRECTORY)).into_iter().flatten().flatten();
        let files = blobs.map(|blob| blob.path()).chain([dir.join(PAGES_FILE)]);
        files.filter_map(|file| Some(file.metadata().ok()?.len())).sum()
    }

    /// Deletes the closed store in `dir`, and leaves the directory and its other files.
    pub(crate) fn delete(dir: &Path) -> io::Result<()> {
        for entry in std::fs::read_dir(dir)? {
            let entry = entry?;
            match &*entry.file_name().to_string_lossy() {
                BLOBS_DIRECTORY => std::fs::remove_dir_all(entry.path())?,
                PAGES_FILE | "conf" => std::fs::remove_file(entry.path())?,
                name if name.starts_with("snap.") => std::fs::remove_file(entry.path())?,
                _ => {}
            }
        }
        Ok(())
    }
}

impl Store for SledStore {
    fn tree(&self, name: &str) -> Result<Box<dyn Tree>, HistoryError> {
        Ok(Box::new(self.db.open_tree(name)?))
    }

    /// Sled's flush does not fsync on Linux, so this also syncs its files.
    fn sync(&self) -> Result<(), HistoryError> {
        self.db.flush()?;
        sync_files(&self.dir).map_err(|error| HistoryError(error.to_string()))
    }

    fn secure_room(&self) {
        if let Err(error) = preallocate(&self.dir.join(PAGES_FILE), &self.secured_at) {
            tracing::trace!(%error, "could not preallocate disk space for the history");
        }
    }
}

impl Tree for sled::Tree {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, HistoryError> {
        Ok(Self::get(self, key)?.map(|value| value.to_vec()))
    }

    fn contains(&self, key: &[u8]) -> Result<bool, HistoryError> {
        Ok(self.contains_key(key)?)
    }

    fn insert(&self, key: &[u8], value: Vec<u8>) -> Result<(), HistoryError> {
        Self::insert(self, key, value)?;
        Ok(())
    }

    fn remove(&self, key: &[u8]) -> Result<(), HistoryError> {
        Self::remove(self, key)?;
        Ok(())
    }

    fn clear(&self) -> Result<(), HistoryError> {
        Ok(Self::clear(self)?)
    }

    fn range(&self, range: Range) -> Box<dyn Iterator<Item = Pair> + Send> {
        let pairs = Self::range::<Vec<u8>, _>(self, range);
        Box::new(pairs.map(|pair| {
            let (key, value) = pair?;
            Ok((key.to_vec(), value.to_vec()))
        }))
    }
}

/// Preallocates blocks past the end of a file if its length has changed since the last call.
fn preallocate(path: &Path, secured_at: &AtomicU64) -> io::Result<()> {
    let file = OpenOptions::new().write(true).open(path)?;
    let end = file.metadata()?.len();
    if secured_at.swap(end, Ordering::Relaxed) != end {
        allocate_past_end(&file, end, AHEAD_BYTES)?;
    }
    Ok(())
}

/// Recursively fsyncs all files and directories in `dir`.
fn sync_files(dir: &Path) -> io::Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            sync_files(&entry.path())?;
        } else {
            sync(&entry.path())?;
        }
    }
    File::open(dir)?.sync_all()
}

/// Fsyncs a file. Sled may delete it after we list it, so a missing file is not an error.
fn sync(path: &Path) -> io::Result<()> {
    match File::open(path) {
        Ok(file) => file.sync_all(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}
