//! Hides paths by mounting over them in the sandbox's own mount namespace.
//!
//! ```text
//! cluster.key                  a device that cannot be opened
//! data                         an empty, read-only tmpfs
//! └── worker/workspaces/3      the real directory, at its usual path
//! ```
//! The covers are mounted once per sandbox. A start changes a mount only if its workspace or
//! its namespace differs from the previous task's.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

use rustix::fs::{Access, Mode, OFlags, access};
use rustix::mount::{
    MountFlags, MountPropagationFlags, UnmountFlags, mount, mount_bind, mount_bind_recursive,
    mount_change, mount_remount, unmount,
};

use super::{Confinement, FileId, Hidden, SYSTEM_TEMPORARY, View};
use crate::sys::{open_path, path_of, user_and_group};

/// The flags of a read-only mount. In a user namespace, a remount may add such flags but must keep
/// those that the original has.
const READ_ONLY: MountFlags =
    MountFlags::BIND.union(MountFlags::RDONLY).union(MountFlags::NOSUID).union(MountFlags::NODEV);

/// The mounts of one sandbox.
pub(super) struct Mounts {
    covers: Vec<Cover>,
    /// The real files and directories that are mounted inside the covers.
    shown: BTreeMap<PathBuf, FileId>,
    /// The [`View::link`] of the latest task.
    link: Option<(PathBuf, PathBuf)>,
    /// The hidden files. While they are open, no new file can take over their ids.
    _files: Vec<File>,
}

/// A hidden directory.
struct Cover {
    path: PathBuf,
    /// The directory under its cover.
    real: File,
    /// A writable view of the cover, for creating mount points.
    writable: File,
}

/// Keeps later mounts inside this namespace. Mounts of the machine still appear here.
pub(super) fn stop_propagation() -> io::Result<()> {
    Ok(mount_change(c"/", MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC)?)
}

/// Covers a directory that every machine has. A security module may forbid only some mounts.
pub(super) fn try_out() -> io::Result<()> {
    let path = Path::new("/dev");
    cover_directory(&open_path(path)?, path).map(drop)
}

/// Covers one hidden path, or fails if it is no directory. Keep the result open, so that no new
/// file can take over its id.
pub(super) fn hide_directory(hidden: &Hidden) -> io::Result<File> {
    stop_propagation()?;
    let real = open_unmoved(hidden)?;
    cover_directory(&real, hidden.path()).map(|_| real)
}

impl Mounts {
    /// Covers all hidden paths.
    pub(super) fn hide(confinement: &Confinement) -> io::Result<Self> {
        let holds_workspace = |hidden: &&Hidden| confinement.workspace.starts_with(hidden.path());
        let root = confinement.hidden.iter().find(holds_workspace);
        let root = root.ok_or_else(|| io::Error::other("the worker directory was moved"))?;
        let real = open_unmoved(root)?;
        pin_ancestors(&confinement.hidden, &real)?;
        let (mut covers, mut files) = (vec![Cover::new(real, root.path())?], Vec::new());
        for hidden in confinement.hidden.iter().filter(|hidden| *hidden != root) {
            let other = open_unmoved(hidden)?;
            if other.metadata()?.is_dir() {
                covers.push(Cover::new(other, hidden.path())?);
            } else {
                mount_bind(c"/dev/null", path_of(&other))?;
                mount_remount(hidden.path(), READ_ONLY | MountFlags::NOEXEC, c"")?;
                files.push(other);
            }
        }
        Ok(Self { covers, shown: BTreeMap::new(), link: None, _files: files })
    }

    /// Makes the task's own paths visible, and hides those of the previous task.
    pub(super) fn show(&mut self, confinement: &Confinement, view: &View) -> io::Result<()> {
        let mut wanted: BTreeMap<&Path, (&Path, bool)> = confinement
            .visible(view)
            .map(|(path, is_writable)| (path, (path, is_writable)))
            .collect();
        // No mount point may lie in a directory that tasks can change.
        let system = Path::new(SYSTEM_TEMPORARY);
        if let Some(own) = &view.temporary
            && self.covers.iter().any(|cover| cover.path == system)
            && !wanted.keys().any(|path| path.starts_with(system))
        {
            wanted.insert(system, (own, true));
        }
        for (path, _) in self.shown.extract_if(.., |path, _| !wanted.contains_key(path.as_path())) {
            unmount(&path, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW)?;
        }
        if let Some((path, _)) = self.link.take_if(|link| Some(&*link) != view.link.as_ref()) {
            let (cover, relative) = cover_of(&self.covers, &path)?;
            fs::remove_file(path_of(&cover.writable).join(relative))?;
        }
        for (path, (source, is_writable)) in wanted {
            self.show_one(path, source, is_writable)?;
        }
        if self.link.is_none() {
            // This fails if the place is not hidden, or holds a readable path.
            self.link = view.link.clone().filter(|(path, to)| self.create_link(path, to).is_ok());
        }
        Ok(())
    }

    fn create_link(&self, path: &Path, target: &Path) -> io::Result<()> {
        let (cover, relative) = cover_of(&self.covers, path)?;
        cover.create_mount_point(relative.parent().unwrap_or(relative), true)?;
        symlink(target, path_of(&cover.writable).join(relative))
    }

    fn show_one(&mut self, path: &Path, source: &Path, is_writable: bool) -> io::Result<()> {
        let (cover, relative) = cover_of(&self.covers, source)?;
        // A task can replace its temporary directory with a link.
        let kind = if is_writable { OFlags::DIRECTORY } else { OFlags::empty() };
        let links = if source == path { OFlags::empty() } else { OFlags::NOFOLLOW };
        let flags = OFlags::PATH | OFlags::CLOEXEC | kind | links;
        let real = rustix::fs::open(path_of(&cover.real).join(relative), flags, Mode::empty());
        let real = File::from(real?);
        let metadata = real.metadata()?;
        // The agent replaces a workspace that is not empty.
        match self.shown.insert(path.to_owned(), FileId::of(&metadata)) {
            Some(id) if id == FileId::of(&metadata) => return Ok(()),
            Some(_) => unmount(path, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW)?,
            None if source == path => cover.create_mount_point(relative, metadata.is_dir())?,
            None => {}
        }
        mount_bind_recursive(path_of(&real), path)?;
        if !is_writable {
            mount_remount(path, READ_ONLY, c"")?;
        }
        Ok(())
    }
}

/// Returns the cover that hides a path, and the rest of the path.
fn cover_of<'a>(covers: &'a [Cover], path: &'a Path) -> io::Result<(&'a Cover, &'a Path)> {
    let found = covers.iter().find_map(|cover| Some((cover, path.strip_prefix(&cover.path).ok()?)));
    found.ok_or_else(|| io::Error::other(format!("a directory above {path:?} was moved")))
}

impl Cover {
    fn new(real: File, path: &Path) -> io::Result<Self> {
        Ok(Self { writable: cover_directory(&real, path)?, real, path: path.to_owned() })
    }

    fn create_mount_point(&self, relative: &Path, is_dir: bool) -> io::Result<()> {
        let mut path = path_of(&self.writable);
        let mut parts = relative.iter().peekable();
        while let Some(part) = parts.next() {
            path.push(part);
            if path.exists() {
                continue;
            }
            if is_dir || parts.peek().is_some() {
                fs::create_dir(&path)?;
            } else {
                File::create(&path)?;
            }
            // Whatever the umask, a task of another user must get through.
            fs::set_permissions(&path, Permissions::from_mode(0o755))?;
        }
        Ok(())
    }
}

/// Keeps tasks from renaming a directory above a hidden path, and so from putting their own key
/// file in its place.
///
/// The kernel does not rename a directory that is a mount point anywhere in the namespace. The
/// directories are stacked on `under`, where each becomes the mount point of the next, and the last
/// that of the cover. Mounting them in place would make renames across them fail.
fn pin_ancestors(hidden: &[Hidden], under: &File) -> io::Result<()> {
    let (own, _) = user_and_group();
    let may_change = |parent: &Path| {
        access(parent, Access::WRITE_OK).is_ok()
            || parent.metadata().is_ok_and(|it| it.uid() == own)
    };
    let ancestors: BTreeSet<&Path> =
        hidden.iter().flat_map(|hidden| hidden.path().ancestors().skip(1)).collect();
    for folder in ancestors.into_iter().filter(|folder| folder.parent().is_some_and(may_change)) {
        // In a user namespace, a directory with mounts under it can only be bound with those.
        mount_bind(folder, path_of(under))
            .or_else(|_| mount_bind_recursive(folder, path_of(under)))?;
    }
    Ok(())
}

/// Opens a hidden path. If another file is there by now, the error makes the agent return the
/// attempt, and the next start looks the path up again.
fn open_unmoved(hidden: &Hidden) -> io::Result<File> {
    let moved = || io::Error::from_raw_os_error(libc::EAGAIN);
    match open_path(hidden.path()) {
        Ok(file) if FileId::of(&file.metadata()?) == hidden.id => Ok(file),
        Ok(_) => Err(moved()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Err(moved()),
        Err(error) => Err(error),
    }
}

/// Covers `real`, which is at `path`, with a read-only tmpfs. Returns a writable view of that.
fn cover_directory(real: &File, path: &Path) -> io::Result<File> {
    let flags = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
    mount(c"quorate", path_of(real), c"tmpfs", flags, c"mode=755,size=64k")?;
    let writable = open_path(path)?;
    mount_bind(path, path)?;
    mount_remount(path, READ_ONLY | flags, c"")?;
    Ok(writable)
}
