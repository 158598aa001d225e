//! Wrappers for system calls that std lacks. All of the worker's `unsafe` code is here.
//!
//! The wrappers take and return only owned or borrowed descriptors and plain values, so callers
//! cannot misuse them. The purpose of each call is documented at its call site.
//! They use `rustix`, or `libc` where `rustix` has no call with the same behaviour.

mod cgroup;
mod clock;
mod isolation;
mod priority;
mod process;
mod sandbox;
mod socket;
mod tcp;
mod timer;

use std::cell::Cell;
use std::fs::File;
use std::io::{self, PipeReader, PipeWriter, Read as _};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};

use quorate_raft::platform;
use rustix::pipe::{SpliceFlags, tee};

pub(super) use cgroup::*;
pub use clock::BootNs;
pub(super) use isolation::*;
pub(super) use priority::*;
pub(super) use process::*;
pub(super) use sandbox::*;
pub(super) use socket::*;
pub use socket::{message_pair, receive, send};
pub(super) use tcp::*;
pub(super) use timer::*;

/// Reads `CLOCK_BOOTTIME`, which keeps counting during suspend and cannot be set.
#[allow(unsafe_code, reason = "rustix bypasses libfaketime, which the clock tests preload")]
pub(super) fn boottime() -> BootNs {
    if let Some(machine) = platform::simulated() {
        return BootNs(u64::try_from(machine.boottime().as_nanos()).unwrap_or(u64::MAX));
    }
    let mut now = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: `now` is valid for writes.
    let result = unsafe { libc::clock_gettime(libc::CLOCK_BOOTTIME, &raw mut now) };
    assert_eq!(result, 0, "every Linux since 2.6.39 has CLOCK_BOOTTIME");
    let (seconds, nanos) = (now.tv_sec.unsigned_abs(), now.tv_nsec.unsigned_abs());
    BootNs(seconds * 1_000_000_000 + nanos)
}

/// Returns the free pages of the heap to the kernel. On its own, glibc returns only those at the
/// end of the heap.
#[allow(unsafe_code, reason = "std has no malloc_trim")]
pub fn trim_heap() {
    #[cfg(target_env = "gnu")]
    if platform::simulated().is_none() {
        // SAFETY: the call takes no pointers, and affects no memory that is in use.
        unsafe { libc::malloc_trim(0) };
    }
}

/// Makes glibc return large blocks to the kernel when they are freed. On its own, it raises that
/// threshold after each one, and then keeps up to 64 MiB per thread beyond the reach of
/// [`trim_heap`]. Programs that this process starts do not inherit the setting.
#[allow(unsafe_code, reason = "std has no mallopt")]
pub fn limit_idle_heap() {
    #[cfg(target_env = "gnu")]
    if platform::simulated().is_none() {
        for setting in [libc::M_MMAP_THRESHOLD, libc::M_TRIM_THRESHOLD] {
            // SAFETY: the call takes no pointers, and glibc changes both values at run time too.
            unsafe { libc::mallopt(setting, 1024 * 1024) };
        }
    }
}

/// Returns whether the kernel reports the wall clock as synchronized, for example by NTP.
#[allow(unsafe_code, reason = "std has no adjtimex")]
pub fn is_clock_synchronised() -> io::Result<bool> {
    // SAFETY: `timex` holds only integers. With all fields zero, the call changes nothing.
    let mut question: libc::timex = unsafe { std::mem::zeroed() };
    // SAFETY: `question` is valid for writes.
    let state = check(unsafe { libc::adjtimex(&raw mut question) })?;
    Ok(state != libc::TIME_ERROR)
}

/// A descriptor and the events to poll it for.
pub(super) struct Poll<'a> {
    fd: BorrowedFd<'a>,
    events: i16,
}

impl<'a> Poll<'a> {
    /// Polls for data or end of file.
    pub(super) fn readable(fd: BorrowedFd<'a>) -> Self {
        Self { fd, events: libc::POLLIN }
    }

    /// Also polls for writability if `also` is set.
    pub(super) fn writable_too(self, also: bool) -> Self {
        Self { events: if also { self.events | libc::POLLOUT } else { self.events }, ..self }
    }
}

/// Waits until a descriptor is ready or `timeout_ms` has passed (-1 means no timeout). Returns
/// which descriptors are ready.
#[allow(unsafe_code, reason = "std has no poll")]
pub(super) fn poll(wanted: &[Poll<'_>], timeout_ms: i32) -> Vec<bool> {
    let fd =
        |poll: &Poll<'_>| libc::pollfd { fd: poll.fd.as_raw_fd(), events: poll.events, revents: 0 };
    let mut fds: Vec<_> = wanted.iter().map(fd).collect();
    // SAFETY: the length matches `fds`, and the descriptors stay borrowed during the call. A
    // failure (EINTR) leaves every `revents` zero, which means that nothing is ready.
    unsafe { libc::poll(fds.as_mut_ptr(), fds.len() as libc::nfds_t, timeout_ms) };
    fds.iter().map(|fd| fd.revents != 0).collect()
}

/// Takes the socket that the agent passes to the keeper as stdin, and replaces stdin with
/// `/dev/null`.
#[allow(unsafe_code, reason = "std cannot replace stdin")]
pub(super) fn take_stdin() -> io::Result<OwnedFd> {
    let socket = io::stdin().as_fd().try_clone_to_owned()?;
    let null = File::open("/dev/null")?;
    // SAFETY: both descriptors are open, and no Rust value owns the one that is replaced.
    check(unsafe { libc::dup2(null.as_raw_fd(), 0) })?;
    Ok(socket)
}

/// Copies the front of a pipe into `buffer` without consuming it. Never blocks. Returns 0 at the
/// end of the stream.
pub(super) fn peek(pipe: BorrowedFd<'_>, buffer: &mut [u8]) -> io::Result<usize> {
    thread_local! {
        /// Receives the copy. It is empty between calls.
        static SCRATCH: Cell<Option<(PipeReader, PipeWriter)>> = const { Cell::new(None) };
    }
    let (mut reader, writer) = SCRATCH.take().map_or_else(io::pipe, Ok)?;
    let copied = tee(pipe, &writer, buffer.len(), SpliceFlags::NONBLOCK);
    if let Ok(size) = copied {
        reader.read_exact(&mut buffer[..size])?;
    }
    SCRATCH.set(Some((reader, writer)));
    Ok(copied?)
}

/// Reads from a descriptor, whether or not tokio has seen it become readable.
pub(super) fn read(fd: BorrowedFd<'_>, buffer: &mut [u8]) -> io::Result<usize> {
    Ok(rustix::io::read(fd, buffer)?)
}

fn check(result: i32) -> io::Result<i32> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}
