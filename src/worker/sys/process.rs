//! Signals, child processes and process attributes.

use std::io;
use std::mem;
use std::os::fd::{IntoRawFd, OwnedFd};
use std::ptr;
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};

use rustix::event::{EventfdFlags, eventfd};
use rustix::process::{Pid, Resource, Rlimit, WaitOptions, getrlimit, setrlimit, waitpid};

use super::check;

/// Starts a new session, which detaches this process from the terminal and its signals.
pub(crate) fn start_session() -> io::Result<()> {
    rustix::process::setsid()?;
    Ok(())
}

/// Makes this process inherit its orphaned descendants, so that it can find and kill them.
pub(crate) fn become_subreaper() -> io::Result<()> {
    // The kernel reads the argument as a flag: any pid turns the attribute on.
    Ok(rustix::process::set_child_subreaper(Some(Pid::INIT))?)
}

/// The eventfd that [`on_child`] writes to.
static CHILDREN: AtomicI32 = AtomicI32::new(-1);

/// Set by [`on_signal`].
static IS_SIGNALLED: AtomicBool = AtomicBool::new(false);

/// A handler that suppresses a signal's default action. A handler is reset on exec, whereas
/// tasks would inherit a blocked or ignored signal.
extern "C" fn on_signal(_: libc::c_int) {
    IS_SIGNALLED.store(true, Ordering::Relaxed);
}

/// Returns whether an [ignored](ignore_signals) signal has arrived since the last call.
pub(crate) fn take_ignored_signal() -> bool {
    IS_SIGNALLED.swap(false, Ordering::Relaxed)
}

#[allow(unsafe_code, reason = "a signal handler may only make raw system calls")]
extern "C" fn on_child(_: libc::c_int) {
    let one = 1_u64.to_ne_bytes();
    // SAFETY: `one` is the 8 bytes that an eventfd requires, and the descriptor is never closed.
    // errno is restored for the interrupted code.
    unsafe {
        let errno = *libc::__errno_location();
        libc::write(CHILDREN.load(Ordering::Relaxed), one.as_ptr().cast(), one.len());
        *libc::__errno_location() = errno;
    }
}

/// Prevents these signals from terminating this process.
pub(crate) fn ignore_signals(signals: &[i32]) -> io::Result<()> {
    signals.iter().try_for_each(|&signal| catch(signal, on_signal))
}

/// Returns a descriptor that becomes readable when a child exits. Call it once per process; a
/// forked child needs its own.
pub(crate) fn child_fd() -> io::Result<OwnedFd> {
    let ours = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?;
    CHILDREN.store(ours.try_clone()?.into_raw_fd(), Ordering::Relaxed);
    catch(libc::SIGCHLD, on_child)?;
    Ok(ours)
}

#[allow(unsafe_code, reason = "std has no signal handlers")]
fn catch(signal: i32, handler: extern "C" fn(libc::c_int)) -> io::Result<()> {
    // SAFETY: all zeros means an empty mask and no flags. The handlers above are async-signal-safe.
    check(unsafe {
        let mut action: libc::sigaction = mem::zeroed();
        action.sa_sigaction = handler as *const () as libc::sighandler_t;
        action.sa_flags = libc::SA_RESTART | libc::SA_NOCLDSTOP;
        libc::sigaction(signal, &raw const action, ptr::null_mut())
    })
    .map(drop)
}

/// Blocks or unblocks SIGCHLD in this thread.
#[allow(unsafe_code, reason = "std has no signal masks")]
pub(crate) fn block_child_signal(is_blocked: bool) {
    let how = if is_blocked { libc::SIG_BLOCK } else { libc::SIG_UNBLOCK };
    // SAFETY: all zeros is an empty set, and the calls cannot fail with these arguments.
    unsafe {
        let mut signals: libc::sigset_t = mem::zeroed();
        libc::sigaddset(&raw mut signals, libc::SIGCHLD);
        libc::pthread_sigmask(how, &raw const signals, ptr::null_mut());
    }
}

/// Signals every other process in the PID namespace. This process must be its PID 1.
#[allow(unsafe_code, reason = "std cannot signal")]
pub(crate) fn signal_namespace(signal: i32) {
    // From any other process, this would signal the whole machine.
    assert_eq!(std::process::id(), 1, "only PID 1 may signal its whole namespace");
    // SAFETY: the call accesses no memory. It is harmless if there is no other process.
    unsafe { libc::kill(-1, signal) };
}

/// Signals one process, or only probes it if `signal` is 0. Returns `false` if it does not exist.
#[allow(unsafe_code, reason = "std can kill its own children only")]
pub(crate) fn signal_process(pid: u32, signal: i32) -> io::Result<bool> {
    assert!(pid > 1, "pid {pid} would signal a process group or init");
    // SAFETY: the call accesses no memory.
    found(unsafe { libc::kill(pid.cast_signed(), signal) })
}

fn found(result: i32) -> io::Result<bool> {
    match check(result) {
        Ok(_) => Ok(true),
        Err(error) if error.raw_os_error() == Some(libc::ESRCH) => Ok(false),
        Err(error) => Err(error),
    }
}

/// A reaped child process.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reaped {
    pub(crate) pid: u32,
    /// The raw status from `wait`.
    pub(crate) status: i32,
    /// CPU time of the child and of the descendants that it waited for, in microseconds.
    pub(crate) user_us: u64,
    /// See `user_us`.
    pub(crate) system_us: u64,
    /// Peak resident set size in KiB.
    pub(crate) memory_kib_max: u64,
}

/// The result of [`reap`].
#[derive(Clone, Copy, Debug)]
pub(crate) enum Children {
    /// A child had exited.
    Reaped(Reaped),
    /// All children are still running.
    Alive,
    /// There are no children.
    None,
}

/// Reaps any one exited child, without blocking.
pub(crate) fn reap() -> Children {
    wait(libc::WNOHANG)
}

/// Waits for a child to exit and reaps it. Returns `None` if there are no children.
pub(crate) fn wait_and_reap() -> Option<Reaped> {
    loop {
        match wait(0) {
            Children::Reaped(child) => return Some(child),
            Children::Alive => {} // Interrupted by a signal.
            Children::None => return None,
        }
    }
}

/// Waits for one child to exit and reaps it. Returns whether it succeeded.
pub(crate) fn wait_for_success(pid: u32) -> bool {
    let pid = Pid::from_raw(pid.cast_signed());
    let waited = rustix::io::retry_on_intr(|| waitpid(pid, WaitOptions::empty()));
    waited.ok().flatten().is_some_and(|(_, status)| status.exit_status() == Some(0))
}

#[allow(unsafe_code, reason = "std cannot wait for any child or report its resource usage")]
fn wait(options: i32) -> Children {
    let mut status = 0;
    // SAFETY: rusage holds only integers, and both pointers are valid for writes.
    let (pid, usage) = unsafe {
        let mut usage: libc::rusage = mem::zeroed();
        (libc::wait4(-1, &raw mut status, options, &raw mut usage), usage)
    };
    match u32::try_from(pid) {
        Ok(0) => Children::Alive,
        Ok(pid) => Children::Reaped(Reaped {
            pid,
            status,
            user_us: micros(usage.ru_utime),
            system_us: micros(usage.ru_stime),
            memory_kib_max: usage.ru_maxrss.unsigned_abs(),
        }),
        Err(_) if io::Error::last_os_error().kind() == io::ErrorKind::Interrupted => {
            Children::Alive
        }
        Err(_) => Children::None,
    }
}

fn micros(time: libc::timeval) -> u64 {
    time.tv_sec.unsigned_abs() * 1_000_000 + time.tv_usec.unsigned_abs()
}

/// The soft and hard limits on open file descriptors.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FileLimit(Rlimit);

/// Raises the soft descriptor limit to the hard limit. Returns the previous limits.
pub(crate) fn raise_file_limit() -> io::Result<FileLimit> {
    let limit = getrlimit(Resource::Nofile);
    set_file_limit(FileLimit(Rlimit { current: limit.maximum, ..limit }))?;
    Ok(FileLimit(limit))
}

/// Sets the descriptor limits. Tasks need the original ones, because programs that use `select`
/// cannot handle high descriptor numbers.
pub(crate) fn set_file_limit(FileLimit(limit): FileLimit) -> io::Result<()> {
    Ok(setrlimit(Resource::Nofile, limit)?)
}
