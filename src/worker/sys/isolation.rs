//! System calls that restrict a task: namespaces, capabilities, Landlock and user accounts.

use std::ffi::{CStr, CString, OsStr};
use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd as _, BorrowedFd, FromRawFd as _, OwnedFd};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::ptr;

use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, openat2};
use rustix::io::Errno;
use rustix::process::{Gid, Uid};
use rustix::thread::{self, CapabilitySet};
use serde::{Deserialize, Serialize};

use super::check;

/// The capabilities with which a root task could remove a mount, open a file by its handle, or read
/// the memory of another process or of the kernel.
const DENIED: [CapabilitySet; 12] = [
    CapabilitySet::SYS_ADMIN,
    CapabilitySet::SYS_PTRACE,
    CapabilitySet::DAC_READ_SEARCH,
    CapabilitySet::SYS_MODULE,
    CapabilitySet::SYS_RAWIO,
    CapabilitySet::SYS_BOOT,
    CapabilitySet::MKNOD,
    CapabilitySet::MAC_ADMIN,
    CapabilitySet::MAC_OVERRIDE,
    CapabilitySet::PERFMON,
    CapabilitySet::BPF,
    CapabilitySet::CHECKPOINT_RESTORE,
];

/// The buffer size for one entry of the user database.
const ENTRY_BYTES_MAX: usize = 64 * 1024;

/// The kernel's limit on supplementary groups.
const GROUPS_MAX: usize = 65_536;

/// Moves this process into a new mount namespace, and into a new user namespace if `with_users`.
#[allow(unsafe_code, reason = "std has no namespaces")]
pub(crate) fn unshare_mounts(with_users: bool) -> io::Result<()> {
    let flags = libc::CLONE_NEWNS | if with_users { libc::CLONE_NEWUSER } else { 0 };
    // The kernel refuses while the thread that started the previous task is still exiting.
    while with_users && std::fs::read_dir("/proc/self/task").is_ok_and(|all| all.count() > 1) {
        std::thread::sleep(std::time::Duration::from_millis(1));
    }
    // SAFETY: the call accesses no memory, and these flags leave all descriptors as they are.
    check(unsafe { libc::unshare(flags) }).map(drop)
}

/// Keeps the [`DENIED`] capabilities from every program that this process starts, including setuid
/// programs. This process keeps them, and for that reason those programs cannot trace it.
pub(crate) fn withhold_capabilities() -> io::Result<()> {
    for capability in DENIED {
        match thread::remove_capability_from_bounding_set(capability) {
            // An older kernel lacks some of them.
            Ok(()) | Err(Errno::INVAL) => {}
            Err(error) => return Err(error.into()),
        }
    }
    let mut sets = thread::capabilities(None)?;
    sets.inheritable -= CapabilitySet::from_iter(DENIED);
    Ok(thread::set_capabilities(None, sets)?)
}

/// Permanently drops the [`DENIED`] capabilities. This needs no privilege, but it disables setuid.
fn renounce_privileges() -> io::Result<()> {
    let (mut sets, denied) = (thread::capabilities(None)?, CapabilitySet::from_iter(DENIED));
    if sets.permitted.intersects(denied) {
        sets.effective -= denied;
        sets.permitted -= denied;
        sets.inheritable -= denied;
        thread::set_capabilities(None, sets)?;
    }
    Ok(thread::set_no_new_privs(true)?)
}

/// A Landlock ruleset. It denies each access that it handles, except where a rule allows it.
#[derive(Debug)]
pub(crate) struct Ruleset(OwnedFd);

/// `struct landlock_path_beneath_attr`.
#[repr(C, packed)]
struct PathBeneath {
    allowed_access: u64,
    parent_fd: i32,
}

#[allow(unsafe_code, reason = "std and rustix have no Landlock")]
impl Ruleset {
    /// Returns the kernel's Landlock ABI version, or 0 if Landlock is unavailable.
    pub(crate) fn version() -> u32 {
        const VERSION: u32 = 1;
        // SAFETY: with this flag, the call reads no memory.
        let version = unsafe {
            libc::syscall(libc::SYS_landlock_create_ruleset, ptr::null::<u64>(), 0_usize, VERSION)
        };
        u32::try_from(version).unwrap_or(0)
    }

    /// Creates a ruleset that handles these file access rights.
    pub(crate) fn new(handled: u64) -> io::Result<Self> {
        // SAFETY: `handled` is the first field of the attributes, and the size says so.
        let fd = unsafe {
            libc::syscall(libc::SYS_landlock_create_ruleset, &raw const handled, 8_usize, 0_u32)
        };
        let fd = check(i32::try_from(fd).unwrap_or(-1))?;
        // SAFETY: the descriptor is new, and nothing else owns it.
        Ok(Self(unsafe { OwnedFd::from_raw_fd(fd) }))
    }

    /// Allows access to a file, or to a directory and everything under it.
    pub(crate) fn allow(&self, file: BorrowedFd<'_>, access: u64) -> io::Result<()> {
        const PATH_BENEATH: u32 = 1;
        let rule = PathBeneath { allowed_access: access, parent_fd: file.as_raw_fd() };
        let ruleset = self.0.as_raw_fd();
        // SAFETY: `rule` has the layout that this rule type requires.
        let added = unsafe {
            libc::syscall(libc::SYS_landlock_add_rule, ruleset, PATH_BENEATH, &raw const rule, 0)
        };
        check(i32::try_from(added).unwrap_or(-1)).map(drop)
    }

    /// Enforces the ruleset on this process and its future children.
    fn enforce(&self) -> io::Result<()> {
        // SAFETY: the call accesses no memory.
        let done =
            unsafe { libc::syscall(libc::SYS_landlock_restrict_self, self.0.as_raw_fd(), 0_u32) };
        check(i32::try_from(done).unwrap_or(-1)).map(drop)
    }

    /// Makes a command run under the ruleset. Unless `is_privileged`, which means that this process
    /// has `CAP_SYS_ADMIN`, the command also gives up all means of gaining privileges.
    pub(crate) fn apply_to(self, command: &mut Command, is_privileged: bool) {
        let restrict = move || {
            if !is_privileged {
                renounce_privileges()?;
            }
            self.enforce()
        };
        // SAFETY: the closure only makes system calls.
        unsafe { command.pre_exec(restrict) };
    }
}

/// A user account of this machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Account {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    /// The supplementary groups.
    pub(crate) groups: Vec<u32>,
    pub(crate) home: String,
}

#[allow(unsafe_code, reason = "std has no user database and cannot set groups")]
impl Account {
    /// Looks up a user by name. This may ask a directory server, and so may block.
    pub(crate) fn find(name: &str) -> io::Result<Option<Self>> {
        let name = CString::new(name)?;
        let mut buffer = vec![0; ENTRY_BYTES_MAX];
        let mut found = ptr::null_mut();
        // SAFETY: all zeros is a valid `passwd`.
        let mut entry: libc::passwd = unsafe { std::mem::zeroed() };
        // SAFETY: every pointer is valid, and the size is that of `buffer`.
        let error = unsafe {
            let (space, size) = (buffer.as_mut_ptr(), buffer.len());
            libc::getpwnam_r(name.as_ptr(), &raw mut entry, space, size, &raw mut found)
        };
        if found.is_null() || entry.pw_dir.is_null() {
            return if error == 0 { Ok(None) } else { Err(io::Error::from_raw_os_error(error)) };
        }
        // SAFETY: `pw_dir` points to a C string in `buffer`.
        let home = unsafe { CStr::from_ptr(entry.pw_dir) }.to_string_lossy().into_owned();
        let mut groups = vec![0; GROUPS_MAX];
        let mut count = i32::try_from(GROUPS_MAX).unwrap_or(0);
        // SAFETY: `groups` has room for `count` entries.
        check(unsafe {
            libc::getgrouplist(name.as_ptr(), entry.pw_gid, groups.as_mut_ptr(), &raw mut count)
        })?;
        let groups = groups[..usize::try_from(count).unwrap_or(0)].to_vec();
        Ok(Some(Self { uid: entry.pw_uid, gid: entry.pw_gid, groups, home }))
    }

    /// Makes a command run as this user, and enter `directory` with that user's rights.
    pub(crate) fn apply_to(&self, command: &mut Command, directory: CString) {
        let groups: Vec<Gid> = self.groups.iter().copied().map(Gid::from_raw).collect();
        let (uid, gid) = (Uid::from_raw(self.uid), Gid::from_raw(self.gid));
        let switch = move || {
            thread::set_thread_groups(&groups)?;
            thread::set_thread_res_gid(gid, gid, gid)?;
            thread::set_thread_res_uid(uid, uid, uid)?;
            Ok(rustix::process::chdir(directory.as_c_str())?)
        };
        // SAFETY: the closure only makes system calls. The child has one thread, so the calls that
        // change a thread change the whole process.
        unsafe { command.pre_exec(switch) };
    }
}

/// Returns the home of this process's user in the user database. This may block.
#[allow(unsafe_code, reason = "std has no user database")]
pub(crate) fn own_home() -> Option<PathBuf> {
    let (mut buffer, mut found) = (vec![0; ENTRY_BYTES_MAX], ptr::null_mut());
    // SAFETY: all zeros is a valid `passwd`.
    let mut entry: libc::passwd = unsafe { std::mem::zeroed() };
    let (uid, space, size) = (rustix::process::geteuid(), buffer.as_mut_ptr(), buffer.len());
    // SAFETY: every pointer is valid, and the size is that of `buffer`.
    unsafe { libc::getpwuid_r(uid.as_raw(), &raw mut entry, space, size, &raw mut found) };
    if found.is_null() || entry.pw_dir.is_null() {
        return None;
    }
    // SAFETY: `pw_dir` points to a C string in `buffer`.
    unsafe { CStr::from_ptr(entry.pw_dir) }.to_str().ok().map(PathBuf::from)
}

/// Makes a command start in `directory`, which must not be named through a link such as
/// `/proc/self/fd/N`. Before its `exec`, the child could follow those to any hidden directory.
#[allow(unsafe_code, reason = "std has no safe hook before exec")]
pub(crate) fn start_in(command: &mut Command, directory: &Path) -> io::Result<()> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let open =
        move |path: &CStr| openat2(CWD, path, flags, Mode::empty(), ResolveFlags::NO_MAGICLINKS);
    let has_openat2 = !matches!(open(c"/"), Err(Errno::NOSYS | Errno::PERM));
    let c_string = |path: &OsStr| CString::new(path.as_encoded_bytes());
    // Before Linux 5.6, links are resolved by name here. The child then enters one component at a
    // time and follows no link, in case the path has changed meanwhile.
    let steps = if has_openat2 {
        vec![c_string(directory.as_os_str())?]
    } else {
        directory.canonicalize()?.iter().map(c_string).collect::<Result<_, _>>()?
    };
    let enter = move || {
        for step in steps.iter().map(CString::as_c_str) {
            let found = if has_openat2 {
                open(step)
            } else {
                rustix::fs::open(step, flags | OFlags::NOFOLLOW, Mode::empty())
            };
            rustix::process::fchdir(found?)?;
        }
        Ok(())
    };
    // SAFETY: the closure only makes system calls.
    unsafe { command.pre_exec(enter) };
    Ok(())
}

/// Opens a file or directory without access to its contents. Follows symbolic links.
pub(crate) fn open_path(path: &Path) -> io::Result<File> {
    Ok(rustix::fs::open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?.into())
}

/// Returns a path that names an open file, even if the file is renamed or covered by a mount.
pub(crate) fn path_of(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}
