//! The file system interface of the log. Tests replace it to simulate the loss of unsynced data.

use std::fmt::Debug;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// A directory of files. File contents are durable only after [`DiskFile::sync`], and directory
/// entries only after [`Disk::sync_directory`].
pub trait Disk: Debug + Send + Sync + 'static {
    /// Lists all file names, in no particular order.
    ///
    /// # Errors
    ///
    /// Any I/O error.
    fn list(&self) -> io::Result<Vec<String>>;
    /// Creates an empty file. Fails if it already exists.
    ///
    /// # Errors
    ///
    /// Any I/O error.
    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>>;
    /// Opens a file for reading and writing.
    ///
    /// # Errors
    ///
    /// Any I/O error.
    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>>;
    /// Renames a file, replacing any file named `to`.
    ///
    /// # Errors
    ///
    /// Any I/O error.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Removes a file. Open handles can still read it.
    ///
    /// # Errors
    ///
    /// Any I/O error.
    fn delete(&self, name: &str) -> io::Result<()>;
    /// Makes all earlier creations, deletions and renames durable.
    ///
    /// # Errors
    ///
    /// Any I/O error.
    fn sync_directory(&self) -> io::Result<()>;
    /// The path of a file, for messages.
    fn path(&self, name: &str) -> PathBuf;
    /// The simulated duration of the next sync. `None` on a real disk, where the call itself
    /// blocks.
    fn sync_time(&self) -> Option<Duration> {
        None
    }
}

/// An open file.
pub trait DiskFile: Debug + Send + Sync + 'static {
    /// The file's length in bytes.
    ///
    /// # Errors
    ///
    /// Any I/O error.
    fn length(&self) -> io::Result<u64>;
    /// Reads the whole file.
    ///
    /// # Errors
    ///
    /// Any I/O error.
    fn read_all(&self) -> io::Result<Vec<u8>>;
    /// Fills `buffer` with the bytes at `offset`.
    ///
    /// # Errors
    ///
    /// Any I/O error, or if the file ends before the buffer is full.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;
    /// Writes all of `bytes` at `offset`.
    ///
    /// # Errors
    ///
    /// Any I/O error.
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;
    /// Truncates the file to `length` bytes.
    ///
    /// # Errors
    ///
    /// Any I/O error.
    fn truncate(&self, length: u64) -> io::Result<()>;
    /// Makes all earlier writes and truncations durable.
    ///
    /// # Errors
    ///
    /// Any I/O error. The contents on disk are then unknown. Never retry: a second fsync may report
    /// success for pages that the kernel has dropped.
    fn sync(&self) -> io::Result<()>;
}

/// A real directory.
#[derive(Debug)]
pub struct Directory {
    path: PathBuf,
}

impl Directory {
    /// Opens `path`, creating it durably if needed.
    ///
    /// # Errors
    ///
    /// Any I/O error.
    pub fn open(path: &Path) -> io::Result<Self> {
        create_directory(path)?;
        Ok(Self { path: path.to_owned() })
    }
}

/// Durably creates a directory and its missing parents.
pub(crate) fn create_directory(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    // The parent of a single-component relative path is the empty path.
    let parent = match path.parent() {
        Some(parent) if parent != Path::new("") => parent,
        Some(_) | None => Path::new("."),
    };
    create_directory(parent)?;
    match fs::create_dir(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        Ok(()) | Err(_) => {}
    }
    sync_directory(parent)
}

/// Makes the entries of a directory durable.
pub(crate) fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

impl Disk for Directory {
    fn list(&self) -> io::Result<Vec<String>> {
        let entries = fs::read_dir(&self.path)?;
        entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create_new(true);
        Ok(Arc::new(options.open(self.path(name))?))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(OpenOptions::new().read(true).write(true).open(self.path(name))?))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path(from), self.path(to))
    }

    fn delete(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path(name))
    }

    fn sync_directory(&self) -> io::Result<()> {
        sync_directory(&self.path)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }
}

impl DiskFile for File {
    fn length(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn read_all(&self) -> io::Result<Vec<u8>> {
        let length = usize::try_from(self.length()?).map_err(io::Error::other)?;
        let mut bytes = vec![0; length];
        self.read_exact_at(&mut bytes, 0)?;
        Ok(bytes)
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.read_exact_at(buffer, offset)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.write_all_at(bytes, offset)
    }

    fn truncate(&self, length: u64) -> io::Result<()> {
        self.set_len(length)
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_data()
    }
}
