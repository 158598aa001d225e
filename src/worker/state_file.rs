//! A small file that is replaced in the background, so that the session never waits for the disk.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;

use quorate_raft::platform;

/// Builds the new text from the inode number of the new file.
type Change = Box<dyn Fn(u64) -> String + Send>;

/// See the [module](self). The latest change wins, and dropping the value waits for it.
pub(crate) struct StateFile(Arc<Shared>);

struct Shared {
    path: PathBuf,
    /// The warning for a failed change, which names the consequence.
    warning: &'static str,
    pending: Mutex<Option<Change>>,
    /// Held during I/O, which keeps the changes in order.
    writing: Mutex<()>,
}

impl StateFile {
    pub(crate) fn new(path: PathBuf, warning: &'static str) -> Self {
        Self(Arc::new(Shared { path, warning, pending: Mutex::new(None), writing: Mutex::new(()) }))
    }

    /// Replaces the file atomically. `text` gets the inode number of the new file.
    pub(crate) fn replace(&self, text: impl Fn(u64) -> String + Send + 'static) {
        *self.0.pending() = Some(Box::new(text));
        self.retry();
    }

    /// Starts to write the latest change, unless it has been written.
    pub(crate) fn retry(&self) {
        if self.0.pending().is_none() {
            return;
        }
        if platform::simulated().is_some() {
            return self.0.warn(self.0.write().map(drop));
        }
        let shared = Arc::clone(&self.0);
        let spawned = thread::Builder::new().spawn(move || {
            let sync = |files: Vec<File>| files.iter().try_for_each(File::sync_all);
            shared.warn(shared.write().and_then(sync));
        });
        self.0.warn(spawned.map(drop));
    }
}

impl Drop for StateFile {
    fn drop(&mut self) {
        self.0.warn(self.0.write().map(drop));
    }
}

impl Shared {
    fn pending(&self) -> MutexGuard<'_, Option<Change>> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Applies the pending change, and returns the files to fsync. A failed change stays pending.
    fn write(&self) -> io::Result<Vec<File>> {
        let _writing = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(change) = self.pending().take() else { return Ok(Vec::new()) };
        let applied = self.apply(&change);
        if applied.is_err() {
            self.pending().get_or_insert(change);
        }
        applied
    }

    fn apply(&self, text: &Change) -> io::Result<Vec<File>> {
        let temporary = self.path.with_extension("new");
        let mut file = File::create(&temporary)?;
        file.write_all(text(file.metadata()?.ino()).as_bytes())?;
        fs::rename(&temporary, &self.path)?;
        let directory = self.path.parent().map(File::open).transpose()?;
        Ok([file].into_iter().chain(directory).collect())
    }

    fn warn(&self, result: io::Result<()>) {
        if let Err(error) = result {
            tracing::warn!(%error, file = %self.path.display(), "{}", self.warning);
        }
    }
}
