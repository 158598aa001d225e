//! System calls that put a task into its cgroups and keep it there.

use std::ffi::CString;
use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use rustix::io::Errno;
use rustix::mount::{MountFlags, MountPropagationFlags, mount_bind, mount_change, mount_remount};

use super::check;

/// A cgroup for a new process to join.
#[derive(Debug)]
pub(crate) struct CgroupEntry {
    /// The cgroup's `cgroup.procs`, open for writing.
    pub(crate) procs: File,
    /// The cgroup's folder.
    pub(crate) path: CString,
    /// All mount points of its hierarchy. The first one contains `path`.
    pub(crate) mounts: Vec<CString>,
}

/// Makes the command join the cgroups before it runs, and hides the rest of their hierarchies
/// from it. Without the privilege to hide them, it fails only if `must_hide` is set.
#[allow(unsafe_code, reason = "std cannot start a process in a cgroup")]
pub(crate) fn start_in_cgroups(command: &mut Command, entries: Vec<CgroupEntry>, must_hide: bool) {
    let enter = move || {
        for entry in &entries {
            (&entry.procs).write_all(b"0")?;
        }
        match hide_other_cgroups(&entries) {
            Err(error) if !must_hide && error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
            hidden => hidden,
        }
    };
    // SAFETY: the closure only makes system calls, and neither allocates nor takes a lock.
    unsafe { command.pre_exec(enter) };
}

/// Covers each hierarchy with a read-only view of this process's own cgroup, as in a container.
/// Making the hierarchy read-only would not be enough: `clone3` can start a child in any cgroup
/// that the process can open.
#[allow(unsafe_code, reason = "std has no unshare")]
fn hide_other_cgroups(entries: &[CgroupEntry]) -> io::Result<()> {
    // SAFETY: the call accesses no memory and leaves the descriptor table alone.
    check(unsafe { libc::unshare(libc::CLONE_NEWNS | libc::CLONE_NEWCGROUP) })?;
    let restricted = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
    for entry in entries {
        let mut source = &entry.path;
        for mount in &entry.mounts {
            // A private mount keeps the cover out of other namespaces.
            match mount_change(mount.as_c_str(), MountPropagationFlags::PRIVATE) {
                // Another mount covers this one already.
                Err(Errno::NOENT | Errno::INVAL) if *source != entry.path => continue,
                changed => changed?,
            }
            mount_bind(source.as_c_str(), mount.as_c_str())?;
            let flags = restricted | MountFlags::BIND | MountFlags::RDONLY;
            mount_remount(mount.as_c_str(), flags, c"")?;
            source = mount;
        }
    }
    Ok(())
}

/// Returns whether systemd has marked a cgroup as delegated. It does so for system units since
/// version 244, and only root can read that mark before version 251.
pub(crate) fn is_marked_delegated(cgroup: &Path) -> bool {
    [c"trusted.delegate", c"user.delegate"].into_iter().any(|name| {
        let mut value = [0_u8; 1];
        rustix::fs::getxattr(cgroup, name, &mut value[..]).is_ok() && value == *b"1"
    })
}
