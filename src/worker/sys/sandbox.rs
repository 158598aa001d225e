//! System calls that set up a sandbox, the process in which a task runs.

use std::fs;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

use rustix::mount::{MountFlags, MountPropagationFlags, mount, mount_change};
use rustix::process::{Signal, getegid, geteuid, set_parent_process_death_signal};

/// Which side of a fork this is.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Fork {
    /// The child process.
    Child,
    /// The parent process, with the child's pid.
    Parent(u32),
}

/// The new namespaces that a child process gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Namespaces {
    /// None.
    None,
    /// PID and mount namespaces. Requires privileges.
    Pid,
    /// PID, mount and user namespaces. The user namespace removes the need for privileges.
    PidAndUser,
}

/// Forks this process, which must be single-threaded.
#[allow(unsafe_code, reason = "std cannot fork")]
pub(crate) fn fork(namespaces: Namespaces) -> io::Result<Fork> {
    let own = libc::CLONE_NEWPID | libc::CLONE_NEWNS;
    let flags = match namespaces {
        Namespaces::None => 0,
        Namespaces::Pid => own,
        Namespaces::PidAndUser => own | libc::CLONE_NEWUSER,
    };
    // SAFETY: without CLONE_VM this is a fork on a copy of the same stack. The process is
    // single-threaded, so the child inherits no lock held by another thread. The remaining
    // arguments are null.
    let pid = unsafe { libc::syscall(libc::SYS_clone, flags | libc::SIGCHLD, 0, 0, 0, 0) };
    match u32::try_from(pid) {
        Ok(0) => Ok(Fork::Child),
        Ok(pid) => Ok(Fork::Parent(pid)),
        Err(_) => Err(io::Error::last_os_error()),
    }
}

/// Returns the effective uid and gid. Call it before entering a user namespace, which maps neither.
pub(crate) fn user_and_group() -> (u32, u32) {
    (geteuid().as_raw(), getegid().as_raw())
}

/// Maps the original uid and gid to themselves in the new user namespace.
pub(crate) fn keep_identity((user, group): (u32, u32)) -> io::Result<()> {
    // An unprivileged process must deny setgroups before it can write gid_map.
    fs::write("/proc/self/setgroups", "deny")?;
    fs::write("/proc/self/uid_map", format!("{user} {user} 1"))?;
    fs::write("/proc/self/gid_map", format!("{group} {group} 1"))
}

/// Makes the kernel kill this process when its parent dies for any reason.
pub(crate) fn die_with_parent() -> io::Result<()> {
    Ok(set_parent_process_death_signal(Some(Signal::KILL))?)
}

/// Mounts a `/proc` for this PID namespace without affecting other processes' mounts.
pub(crate) fn mount_own_proc() -> io::Result<()> {
    // Making /proc private keeps the new mount in this namespace. All other mounts stay shared,
    // so the mounts of a task without isolation affect the whole machine.
    mount_change(c"/proc", MountPropagationFlags::PRIVATE)?;
    let flags = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
    Ok(mount(c"proc", c"/proc", c"proc", flags, None)?)
}

/// Closes every inherited descriptor except stdin, stdout, stderr and `kept`.
///
/// A child that kept the keeper's end of its socket would never notice the keeper's death, so it
/// must exit if this fails.
#[allow(unsafe_code, reason = "std closes only what it opened")]
pub(crate) fn close_all_but(kept: BorrowedFd<'_>) -> io::Result<()> {
    let kept = kept.as_raw_fd().unsigned_abs();
    let close_range = |first: u32, last: u32| {
        // SAFETY: this is a forked child, in which the owners of these descriptors never run again.
        first > last || unsafe { libc::syscall(libc::SYS_close_range, first, last, 0) } == 0
    };
    if close_range(3, kept.saturating_sub(1)) && close_range(kept + 1, u32::MAX) {
        return Ok(());
    }
    // The call is missing before Linux 5.9, and older container runtimes forbid it.
    let mut open = Vec::new();
    for entry in fs::read_dir("/proc/self/fd")? {
        open.extend(entry?.file_name().to_str().and_then(|name| name.parse::<u32>().ok()));
    }
    for descriptor in open.into_iter().filter(|&descriptor| descriptor > 2 && descriptor != kept) {
        // SAFETY: as above. The listing's own descriptor is already closed, which is harmless.
        unsafe { libc::close(descriptor.cast_signed()) };
    }
    Ok(())
}
