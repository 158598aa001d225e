//! The files and directories that tasks must not use.
//!
//! They are tracked by descriptor as well as by path. Renaming a parent directory
//! therefore exposes nothing, and a key file that replaces another is protected in its turn.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::keeper::{FileId, Hidden};
use crate::sys::{open_path, path_of};
use crate::workspace::directory::open_to_read;

/// Whether a file can be hidden. A pipe or device, such as `/dev/stdin`, holds nothing to protect.
pub(super) fn can_hide(file: &fs::Metadata) -> bool {
    file.is_file() || file.is_dir() || file.file_type().is_socket()
}

/// See the [module](self). The default protects nothing.
#[derive(Debug, Default)]
pub(crate) struct Protected {
    paths: Vec<PathBuf>,
    /// Everything that was found at one of the paths and still exists.
    found: Mutex<Vec<(FileId, File)>>,
    /// What another process found, which may have been renamed since.
    inherited: Vec<FileId>,
}

/// A path whose parent directory is open and was checked, so no symbolic link can redirect it.
#[derive(Debug)]
pub(crate) struct CheckedPath {
    /// Valid while this value exists.
    pub(crate) path: PathBuf,
    _parent: Option<File>,
}

impl CheckedPath {
    /// Wraps a path that needs no check, because it is in a workspace where nothing runs.
    pub(crate) fn trusted(path: PathBuf) -> Self {
        Self { path, _parent: None }
    }
}

impl Protected {
    /// Protects these paths, which need not exist yet.
    pub(super) fn new(paths: Vec<PathBuf>) -> io::Result<Self> {
        let new = Self { paths, ..Self::default() };
        drop(new.refresh()?);
        Ok(new)
    }

    /// Protects the files that another process has [located](Self::locate).
    pub(crate) fn inherit(hidden: &[Hidden]) -> Self {
        let (paths, inherited) = hidden.iter().map(|it| (it.path().to_owned(), it.id)).unzip();
        Self { paths, inherited, found: Mutex::default() }
    }

    /// Returns where the protected files are now, without those that lie inside another.
    pub(crate) fn locate(&self) -> io::Result<Vec<Hidden>> {
        let mut hidden = Vec::new();
        for (id, file) in self.refresh()?.iter() {
            let path = fs::read_link(path_of(file))?;
            // The name was removed, and the file survives under a hard link somewhere.
            let is_unlinked = path.as_os_str().as_encoded_bytes().ends_with(b" (deleted)");
            if !is_unlinked || path.exists() {
                hidden.push(Hidden { path: path.into(), id: *id });
            }
        }
        hidden.sort_by(|a, b| a.path().cmp(b.path()));
        hidden.dedup_by(|inner, outer| inner.path().starts_with(outer.path()));
        Ok(hidden)
    }

    fn refresh(&self) -> io::Result<MutexGuard<'_, Vec<(FileId, File)>>> {
        // Every change leaves the list consistent, so poisoning is harmless.
        let mut found = self.found.lock().unwrap_or_else(PoisonError::into_inner);
        found.retain(|(_, file)| !file.metadata().is_ok_and(|it| it.nlink() == 0));
        for path in &self.paths {
            // A task has no more rights than the worker, so it cannot reach such a path either.
            let Ok(there) = fs::metadata(path) else { continue };
            let is_known = found.iter().any(|(id, _)| *id == FileId::of(&there));
            if !is_known && can_hide(&there) {
                let file = open_path(path)?;
                found.push((FileId::of(&file.metadata()?), file));
            }
        }
        Ok(found)
    }

    /// Copies a file for a task. The worker is not isolated, so it must refuse what the task could
    /// not read itself.
    ///
    /// # Errors
    ///
    /// If the file is protected, or cannot be copied.
    pub(crate) fn copy(&self, from: &Path, to: &Path) -> io::Result<()> {
        let (parent, name) = split(from)?;
        let parent = self.open_folder(parent)?;
        let mut original = open_to_read(&path_of(&parent).join(name))?;
        let metadata = original.metadata()?;
        self.refuse(FileId::of(&metadata))?;
        let mut copy = File::create(to)?;
        copy.set_permissions(metadata.permissions())?;
        io::copy(&mut original, &mut copy).map(drop)
    }

    /// Checks the path of a file that the worker writes for a task, and creates its parents.
    ///
    /// # Errors
    ///
    /// If the path is protected, or a parent cannot be created.
    pub(crate) fn check_target(&self, target: &Path) -> io::Result<CheckedPath> {
        let (parent, name) = split(target)?;
        let existing = parent.ancestors().find(|folder| folder.exists()).unwrap_or(parent);
        let mut folder = self.open_folder(existing)?;
        for part in parent.strip_prefix(existing).map_err(io::Error::other)? {
            let next = path_of(&folder).join(part);
            fs::create_dir_all(&next)?;
            folder = self.open_folder(&next)?;
        }
        let path = path_of(&folder).join(name);
        if let Ok(there) = fs::metadata(&path) {
            self.refuse(FileId::of(&there))?;
        }
        Ok(CheckedPath { path, _parent: Some(folder) })
    }

    /// Checks a canonical path that a container mounts.
    ///
    /// # Errors
    ///
    /// If the path is protected or contains a protected path, even one that does not exist yet.
    pub(crate) fn check_mount(&self, path: &Path) -> io::Result<()> {
        let found = fs::metadata(path)?;
        self.refuse(FileId::of(&found))?;
        self.open_folder(if found.is_dir() { path } else { split(path)?.0 })?;
        self.check_contents(path)
    }

    /// Fails if a path is one of the protected paths, or contains one.
    pub(super) fn check_contents(&self, path: &Path) -> io::Result<()> {
        let found = fs::metadata(path)?;
        let hidden = self.locate()?;
        let all = hidden.iter().map(Hidden::path).chain(self.paths.iter().map(PathBuf::as_path));
        // Comparing files and not names also finds a second mount of the same directory.
        let mut above = all.flat_map(Path::ancestors).filter_map(|it| fs::metadata(it).ok());
        if above.any(|folder| FileId::of(&folder) == FileId::of(&found)) {
            let reason = "it contains a path that the worker hides from tasks";
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, reason));
        }
        Ok(())
    }

    /// Opens a directory.
    ///
    /// # Errors
    ///
    /// If it cannot be opened, or lies in a protected directory or in the worker's `/proc`.
    pub(crate) fn open_folder(&self, path: &Path) -> io::Result<File> {
        let folder = open_path(path)?;
        if self.paths.is_empty() {
            return Ok(folder);
        }
        if rustix::fs::fstatfs(&folder)?.f_type == rustix::fs::PROC_SUPER_MAGIC {
            return Err(denied());
        }
        // A link such as `/proc/PID/cwd` leads into the mounts of a task, where the directories
        // above are covers. The walk therefore starts from the same name in this process.
        let (mut above, mut below) = (open_path(&fs::read_link(path_of(&folder))?)?, None);
        if FileId::of(&above.metadata()?) != FileId::of(&folder.metadata()?) {
            return Err(denied());
        }
        loop {
            let id = FileId::of(&above.metadata()?);
            self.refuse(id)?;
            // The root directory is its own parent.
            if below.replace(id) == Some(id) {
                return Ok(folder);
            }
            above = open_path(&path_of(&above).join(".."))?;
        }
    }

    fn refuse(&self, id: FileId) -> io::Result<()> {
        let is_protected = self.refresh()?.iter().any(|(known, _)| *known == id);
        if is_protected || self.inherited.contains(&id) { Err(denied()) } else { Ok(()) }
    }
}

fn split(path: &Path) -> io::Result<(&Path, &std::ffi::OsStr)> {
    path.parent().zip(path.file_name()).ok_or_else(|| io::ErrorKind::InvalidInput.into())
}

fn denied() -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, "the worker hides this path from tasks")
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    /// Returns a directory with `etc/key`, `data/token` and `open`, the first two protected.
    fn site() -> (tempfile::TempDir, PathBuf, Protected) {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        for file in ["etc/key", "data/token", "open"] {
            fs::create_dir_all(root.join(file).parent().unwrap()).unwrap();
            fs::write(root.join(file), file).unwrap();
        }
        let paths = ["etc/key", "data", "data/token", "missing"].map(|path| root.join(path));
        (dir, root, Protected::new(paths.to_vec()).unwrap())
    }

    #[test]
    fn follows_files_that_are_moved_or_replaced() {
        let (_dir, root, protected) = site();
        let assert_hidden = |expected: &[&str]| {
            let hidden = protected.locate().unwrap();
            let paths = hidden.iter().map(|it| it.path().strip_prefix(&root).unwrap());
            assert_eq!(Vec::from_iter(paths), Vec::from_iter(expected.iter().map(Path::new)));
        };
        assert_hidden(&["data", "etc/key"]);
        fs::rename(root.join("etc"), root.join("moved")).unwrap();
        fs::create_dir(root.join("etc")).unwrap();
        fs::write(root.join("etc/key"), "new").unwrap();
        assert_hidden(&["data", "etc/key", "moved/key"]);
        fs::remove_file(root.join("moved/key")).unwrap();
        assert_hidden(&["data", "etc/key"]);
    }

    #[test]
    fn mount_neither_lies_in_nor_contains_a_protected_path() {
        let (_dir, root, protected) = site();
        for path in ["", "etc", "etc/key", "data", "data/token", "/", "/proc"] {
            assert!(protected.check_mount(&root.join(path)).is_err(), "{path}");
        }
        protected.check_mount(&root.join("open")).unwrap();
    }

    #[test]
    fn worker_neither_reads_nor_writes_protected_paths_for_a_task() {
        let (_dir, root, protected) = site();
        symlink("data", root.join("link")).unwrap();
        let copy = root.join("copy");
        for path in ["etc/key", "data/token", "link/token", "/proc/self/environ"] {
            let error = protected.copy(&root.join(path), &copy).unwrap_err();
            assert_eq!(error.to_string(), denied().to_string(), "{path}");
            assert!(protected.check_target(&root.join(path)).is_err(), "{path}");
        }
        assert!(protected.check_target(&root.join("link/new/file")).is_err());
        assert!(!copy.exists() && !root.join("data/new").exists());

        let target = protected.check_target(&root.join("etc/new/file")).unwrap();
        protected.copy(&root.join("open"), &target.path).unwrap();
        assert_eq!(fs::read_to_string(root.join("etc/new/file")).unwrap(), "open");
    }
}
