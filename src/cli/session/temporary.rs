//! Temporary files that other code opens by path.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};

use tempfile::{NamedTempFile, TempDir, TempPath};

/// Only Linux can open a file again that has no name. Every client-only build uses names, so that
/// the tests on Linux run the code for other systems.
const NEEDS_NAME: bool = super::IS_CLIENT_ONLY;

/// The folder of the files with names.
static FOLDER: Mutex<Option<TempDir>> = Mutex::new(None);

/// A file that is deleted on drop. Without a name, it vanishes even if the process is killed.
#[derive(Debug)]
pub(crate) struct TemporaryFile {
    pub(crate) file: File,
    name: Option<TempPath>,
}

impl TemporaryFile {
    pub(crate) fn new() -> io::Result<Self> {
        if !NEEDS_NAME {
            return Ok(Self { file: tempfile::tempfile()?, name: None });
        }
        let mut folder = FOLDER.lock().unwrap_or_else(PoisonError::into_inner);
        let folder = match &*folder {
            Some(folder) => folder,
            None => folder.insert(TempDir::with_prefix("quorate-")?),
        };
        let (file, name) = NamedTempFile::new_in(folder)?.into_parts();
        Ok(Self { file, name: Some(name) })
    }

    /// Returns a path that opens the file at its start, in this process.
    pub(crate) fn path(&self) -> PathBuf {
        let unnamed = || format!("/proc/self/fd/{}", self.file.as_raw_fd()).into();
        self.name.as_ref().map_or_else(unnamed, |name| name.to_path_buf())
    }
}

/// Deletes the files that live as long as the process. Call this before it exits.
pub fn remove_all() {
    drop(FOLDER.lock().unwrap_or_else(PoisonError::into_inner).take());
}
