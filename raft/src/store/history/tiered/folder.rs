//! The files of the store, behind an interface that tests replace to simulate crashes.

use std::fmt::Debug;
use std::fs;
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::sync::Arc;

use super::journal::failed;
use crate::platform::disk::{Directory, Disk, create_directory, sync_directory};
use crate::platform::disk_space::{DiskPressure, DiskUsage};
use crate::platform::kv::{SledStore, Store};

const RECENT: &str = "recent";
const SEGMENTS: &str = "segments";
const MIRROR: &str = "journal";

/// The cache of the journal's sled, which is read only at startup.
const RECENT_CACHE_BYTES: u64 = 512 << 10;

pub(super) trait Folder: Debug + Send + Sync {
    /// Opens the plain store of format 1, creating it if needed.
    fn plain(&self) -> io::Result<Arc<dyn Store>>;
    /// An upper estimate of the size of the plain store as a segment.
    fn converted_bytes(&self) -> u64;
    /// Deletes whatever is left of the plain store.
    fn delete_plain(&self) -> io::Result<()>;
    /// Opens the store of the journal. Creates an empty one if there is none.
    fn recent(&self) -> io::Result<Arc<dyn Store>>;
    fn delete_recent(&self) -> io::Result<()>;
    /// Whether [`segments`](Self::segments) was ever called.
    fn is_tiered(&self) -> bool;
    /// Opens the directory of the segments, creating it durably if needed.
    fn segments(&self) -> io::Result<Arc<dyn Disk>>;
    /// Whether writing `bytes` leaves the disk pressure as it is, and the disk is not full.
    fn has_room(&self, bytes: u64) -> bool;
    /// Reads the second copy of the journal.
    fn mirror(&self) -> io::Result<Vec<u8>>;
    /// Replaces the second copy of the journal, atomically and durably.
    fn write_mirror(&self, bytes: &[u8]) -> io::Result<()>;
}

/// A real directory. The files of the plain store are directly in it.
#[derive(Debug)]
pub(super) struct HistoryFolder(pub(super) PathBuf);

impl Folder for HistoryFolder {
    fn plain(&self) -> io::Result<Arc<dyn Store>> {
        create_directory(&self.0)?;
        Ok(Arc::new(SledStore::open(&self.0).map_err(failed)?))
    }

    fn converted_bytes(&self) -> u64 {
        SledStore::bytes_in(&self.0) / 2
    }

    fn delete_plain(&self) -> io::Result<()> {
        SledStore::delete(&self.0)
    }

    fn recent(&self) -> io::Result<Arc<dyn Store>> {
        let dir = self.0.join(RECENT);
        create_directory(&dir)?;
        Ok(Arc::new(SledStore::with_cache(&dir, RECENT_CACHE_BYTES).map_err(failed)?))
    }

    fn delete_recent(&self) -> io::Result<()> {
        let dir = self.0.join(RECENT);
        if dir.exists() { fs::remove_dir_all(&dir) } else { Ok(()) }
    }

    fn is_tiered(&self) -> bool {
        self.0.join(SEGMENTS).exists() || self.0.join(MIRROR).exists()
    }

    fn segments(&self) -> io::Result<Arc<dyn Disk>> {
        Ok(Arc::new(Directory::open(&self.0.join(SEGMENTS))?))
    }

    fn has_room(&self, bytes: u64) -> bool {
        DiskUsage::of(&self.0).is_ok_and(|now| {
            let then = DiskUsage { bytes_free: now.bytes_free.saturating_sub(bytes), ..now };
            let [now, then] = [now, then].map(|usage| usage.pressure(DiskPressure::Ample));
            then == now && then != DiskPressure::Full
        })
    }

    fn mirror(&self) -> io::Result<Vec<u8>> {
        fs::read(self.0.join(MIRROR))
    }

    fn write_mirror(&self, bytes: &[u8]) -> io::Result<()> {
        let path = self.0.join(MIRROR);
        let partial = path.with_extension("partial");
        let mut file = fs::File::create(&partial)?;
        let written = file.write_all(bytes).and_then(|()| file.sync_all());
        written.inspect_err(|_| drop(fs::remove_file(&partial)))?;
        fs::rename(partial, path)?;
        sync_directory(&self.0)
    }
}
