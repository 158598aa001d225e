//! The files of the store, behind an interface that tests replace to simulate crashes.

use std::fmt::Debug;
use std::fs;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use super::journal::failed;
use crate::platform::disk::{Directory, Disk, create_directory, sync_directory};
use crate::platform::disk_space::{DiskPressure, DiskUsage};
use crate::platform::kv::{SledStore, Store};

const RECENT: &str = "recent";
const SEGMENTS: &str = "segments";
const SUSPECT: &str = "suspect";

/// The cache of the journal's sled, which is read only at startup.
const RECENT_CACHE_BYTES: u64 = 512 << 10;

pub(super) trait Folder: Debug + Send + Sync {
    /// Opens the plain store of format 1, creating it if needed.
    fn plain(&self) -> io::Result<Arc<dyn Store>>;
    /// An upper estimate of the size of the plain store as a segment.
    fn converted_bytes(&self) -> u64;
    /// Deletes whatever is left of the plain store.
    fn delete_plain(&self) -> io::Result<()>;
    /// Opens the store of the journal. Starts with an empty one unless the folder is tiered.
    fn recent(&self) -> io::Result<Arc<dyn Store>>;
    /// Whether [`segments`](Self::segments) was ever called.
    fn is_tiered(&self) -> bool;
    /// Opens the directory of the segments, creating it durably if needed.
    fn segments(&self) -> io::Result<Arc<dyn Disk>>;
    /// Whether writing `bytes` leaves the disk pressure as it is, and the disk is not full.
    fn has_room(&self, bytes: u64) -> bool;
    /// Whether a read found damage, so that opening must verify every segment.
    fn is_suspect(&self) -> bool;
    fn set_suspect(&self, is_suspect: bool) -> io::Result<()>;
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
        if !self.is_tiered() && dir.exists() {
            fs::remove_dir_all(&dir)?;
        }
        create_directory(&dir)?;
        Ok(Arc::new(SledStore::with_cache(&dir, RECENT_CACHE_BYTES).map_err(failed)?))
    }

    fn is_tiered(&self) -> bool {
        self.0.join(SEGMENTS).exists()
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

    fn is_suspect(&self) -> bool {
        self.0.join(SUSPECT).exists()
    }

    fn set_suspect(&self, is_suspect: bool) -> io::Result<()> {
        let path = self.0.join(SUSPECT);
        if is_suspect { fs::write(path, []) } else { fs::remove_file(path) }?;
        sync_directory(&self.0)
    }
}
