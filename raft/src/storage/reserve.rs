//! The ballast file, which is deleted when the disk fills up. The freed space lets the node record
//! votes, finish writes in progress, write a snapshot to compact its log, and restart.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use rustix::fs::FallocateFlags;

use crate::machine;

const FILE: &str = "reserve";

/// The ballast size in bytes: a few log frames and a snapshot of moderate size.
const RESERVE_BYTES: u64 = 16 << 20;

/// The ballast file of a data directory.
#[derive(Debug)]
pub(super) struct Reserve {
    path: PathBuf,
    /// The size of the file in bytes, or 0 if there is none.
    held: Mutex<u64>,
}

impl Reserve {
    pub(super) fn in_dir(dir: &Path) -> Self {
        let path = dir.join(FILE);
        let held = fs::metadata(&path).map_or(0, |found| found.len());
        Self { path, held: Mutex::new(held) }
    }

    /// The bytes that releasing the ballast would free.
    pub(super) fn bytes_held(&self) -> u64 {
        *self.held()
    }

    /// Creates the ballast file if needed. If that fails, the node runs without it.
    pub(super) fn make(&self) {
        let mut held = self.held();
        // The file would not count against a simulated disk, and would waste real space.
        if *held == RESERVE_BYTES || machine::simulated().is_some() {
            return;
        }
        match allocate(&self.path) {
            Ok(()) => *held = RESERVE_BYTES,
            Err(error) => {
                tracing::debug!(%error, "could not reserve disk space on this file system");
                drop(fs::remove_file(&self.path));
                *held = 0;
            }
        }
    }

    /// Deletes the ballast file and returns whether that freed any space.
    pub(super) fn release(&self) -> bool {
        let mut held = self.held();
        if *held == 0 {
            return false;
        }
        *held = 0;
        let removed = fs::remove_file(&self.path);
        match &removed {
            Ok(()) => tracing::warn!("disk is full; released the reserved space"),
            Err(error) => tracing::warn!(%error, "could not release the reserved disk space"),
        }
        removed.is_ok()
    }

    fn held(&self) -> MutexGuard<'_, u64> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Creates the file and allocates all of its blocks.
fn allocate(path: &Path) -> io::Result<()> {
    let file = File::create(path)?;
    Ok(rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, RESERVE_BYTES)?)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn ballast_occupies_space_until_released() {
        let dir = tempfile::tempdir().unwrap();
        let reserve = Reserve::in_dir(dir.path());
        assert!(!reserve.release(), "there is none yet");
        reserve.make();
        let found = fs::metadata(dir.path().join(FILE)).unwrap();
        assert!(
            found.blocks() * 512 >= RESERVE_BYTES,
            "blocks must be allocated: {}",
            found.blocks()
        );
        assert_eq!(reserve.bytes_held(), RESERVE_BYTES);

        let again = Reserve::in_dir(dir.path());
        assert_eq!(again.bytes_held(), RESERVE_BYTES, "after a restart as well");
        assert!(again.release() && !again.release());
        assert!(!dir.path().join(FILE).exists());
    }
}
