//! The storage engine interface for the history: persistent ordered maps of bytes.

use std::fmt::Debug;
use std::fs::{File, OpenOptions};
use std::io;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use rustix::fs::FallocateFlags;

use crate::error::HistoryError;

/// Size of sled's page cache in bytes. Enough for the indexes of a few hundred thousand runs.
const CACHE_BYTES: u64 = 64 * 1024 * 1024;

/// Sled's data file.
const PAGES_FILE: &str = "db";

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
pub(super) const ALL: Range = (Bound::Unbounded, Bound::Unbounded);

/// Every key that begins with `prefix`, in order.
pub(super) fn scan(tree: &dyn Tree, prefix: &[u8]) -> impl Iterator<Item = Pair> + use<> {
    let prefix = prefix.to_vec();
    let from = tree.range((Bound::Included(prefix.clone()), Bound::Unbounded));
    from.take_while(move |pair| !pair.as_ref().is_ok_and(|(key, _)| !key.starts_with(&prefix)))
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
        let config = sled::Config::new().path(dir).cache_capacity(CACHE_BYTES).flush_every_ms(None);
        let secured_at = AtomicU64::new(u64::MAX);
        Ok(Self { dir: dir.to_owned(), db: config.open()?, secured_at })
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
        rustix::fs::fallocate(&file, FallocateFlags::KEEP_SIZE, end, AHEAD_BYTES)?;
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
