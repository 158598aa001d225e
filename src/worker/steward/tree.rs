//! Measures and removes files in folders that running tasks can change.
//!
//! The worker may be root, and a task can replace any folder with a link. Each step therefore starts
//! at an open folder and follows no link.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// An open folder.
#[derive(Debug)]
pub(super) struct Folder(File);

/// The disk space of a file or a tree, and its last use.
#[derive(Clone, Copy, Debug)]
pub(super) struct Size {
    pub(super) bytes: u64,
    pub(super) used: SystemTime,
}

impl Folder {
    /// Fails unless the last part of `path` is a real folder.
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let flags = libc::O_PATH | libc::O_DIRECTORY | libc::O_NOFOLLOW;
        File::options().read(true).custom_flags(flags).open(path).map(Self)
    }

    /// Returns a path that means this folder, wherever it has moved.
    pub(super) fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.0.as_raw_fd()).into()
    }

    pub(super) fn enter(&self, name: impl AsRef<Path>) -> io::Result<Self> {
        Self::open(&self.path().join(name))
    }

    pub(super) fn names(&self) -> Vec<OsString> {
        fs::read_dir(self.path()).into_iter().flatten().flatten().map(|it| it.file_name()).collect()
    }

    /// Like [`Self::enter`], and makes the folder writable. Go's module cache is read-only.
    fn open_up(&self, name: &OsStr) -> io::Result<Self> {
        let folder = self.enter(name)?;
        // If this fails, the removal fails too and reports the error.
        let _ = fs::set_permissions(folder.path(), Permissions::from_mode(0o700));
        Ok(folder)
    }

    /// Removes a file or a tree of any depth, with three open folders.
    pub(super) fn remove(&self, name: &OsStr) -> io::Result<()> {
        let Ok(top) = self.open_up(name) else { return fs::remove_file(self.path().join(name)) };
        let mut left = top.names();
        let mut free_names = (0_u64..).map(|number| OsString::from(format!("deep-{number}")));
        while let Some(next) = left.pop() {
            let Ok(folder) = top.open_up(&next) else {
                ignore_missing(fs::remove_file(top.path().join(next)))?;
                continue;
            };
            for inner in folder.names() {
                let path = folder.path().join(&inner);
                if fs::remove_file(&path).is_ok() || folder.open_up(&inner).is_err() {
                    continue;
                }
                let is_free = |name: &OsString| top.path().join(name).symlink_metadata().is_err();
                let moved = free_names.find(is_free).unwrap_or_default();
                fs::rename(path, top.path().join(&moved))?;
                left.push(moved);
            }
            fs::remove_dir(top.path().join(next))?;
        }
        fs::remove_dir(self.path().join(name))
    }
}

fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    result
        .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// Measures a file or a tree. It only reads, so a link that appears meanwhile does no harm.
pub(super) fn measure(path: &Path) -> Size {
    let mut size = Size { bytes: 0, used: SystemTime::UNIX_EPOCH };
    let mut left = Vec::new();
    let mut add = |found: &Metadata, path: &dyn Fn() -> PathBuf, left: &mut Vec<PathBuf>| {
        // This walk reads each folder, so only the access time of a file shows a use.
        let (links, read) = if found.is_dir() { (1, 0) } else { (found.nlink(), found.atime()) };
        // uv links the files of an environment to its cache.
        size.bytes += found.blocks() * 512 / links.max(1);
        let changed = Duration::new(found.ctime().unsigned_abs(), 0)
            + Duration::from_nanos(found.ctime_nsec().unsigned_abs());
        let read = Duration::from_secs(u64::try_from(read).unwrap_or(0));
        // A task can set the access time, also to the future.
        let read = SystemTime::UNIX_EPOCH.checked_add(read).filter(|at| at.elapsed().is_ok());
        size.used = size.used.max(SystemTime::UNIX_EPOCH + changed).max(read.unwrap_or(size.used));
        left.extend(found.is_dir().then(path));
    };
    if let Ok(found) = fs::symlink_metadata(path) {
        add(&found, &|| path.to_owned(), &mut left);
    }
    while let Some(folder) = left.pop() {
        for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
            let Ok(found) = entry.metadata() else { continue };
            add(&found, &|| entry.path(), &mut left);
        }
    }
    size
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn removal_follows_no_link_and_handles_any_depth() {
        let dir = tempfile::tempdir().unwrap();
        let [tree, outer, other] = ["tree", "outer", "other"].map(|name| dir.path().join(name));
        fs::create_dir(&tree).unwrap();
        fs::create_dir(&other).unwrap();
        fs::write(other.join("kept"), vec![1; 1 << 20]).unwrap();
        for _ in 0..3_000 {
            fs::create_dir(&outer).unwrap();
            symlink(&other, outer.join("link")).unwrap();
            fs::rename(&tree, outer.join("deep-0")).unwrap();
            fs::rename(&outer, &tree).unwrap();
        }
        symlink(&other, &outer).unwrap();
        let top = Folder::open(dir.path()).unwrap();
        assert!(top.enter("outer").is_err() && measure(&outer).bytes < 1 << 20);
        top.remove("tree".as_ref()).unwrap();
        top.remove("outer".as_ref()).unwrap();
        assert_eq!(top.names(), ["other"]);
        assert!(measure(&other).bytes >= 1 << 20);
    }
}
