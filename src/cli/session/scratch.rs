//! A temporary directory that is removed on drop.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use tempfile::TempDir;

/// How long to keep retrying the removal.
const REMOVE_DEADLINE: Duration = Duration::from_secs(2);

/// The delay between removal attempts.
const RETRY: Duration = Duration::from_millis(10);

/// A temporary directory that can hold the data of running servers. Removed on drop.
#[derive(Debug)]
pub struct Scratch {
    path: PathBuf,
    dir: Option<TempDir>,
}

impl Scratch {
    /// Creates a temporary directory whose name starts with `prefix`.
    ///
    /// # Errors
    ///
    /// Fails if the directory cannot be created.
    pub fn new(prefix: &str) -> std::io::Result<Self> {
        let dir = tempfile::Builder::new().prefix(prefix).tempdir()?;
        Ok(Self { path: dir.path().to_owned(), dir: Some(dir) })
    }

    /// Returns the directory's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Disables the removal on drop.
    pub fn keep(&mut self) {
        if let Some(dir) = self.dir.take() {
            // The returned path is already in `self.path`.
            drop(dir.keep());
        }
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if self.dir.is_none() {
            return;
        }
        // Tasks that their keepers are about to kill, and storage engine threads, may still write
        // here for a moment, so retry.
        let deadline = Instant::now() + REMOVE_DEADLINE;
        while std::fs::remove_dir_all(&self.path).is_err() && Instant::now() < deadline {
            std::thread::sleep(RETRY);
        }
    }
}
