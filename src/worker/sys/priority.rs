//! CPU and disk priorities. Linux keeps both for each thread, and a child inherits them from the
//! thread that starts it.

use std::io;

use rustix::process::{Pid, getpriority_process, setpriority_process};

const IOPRIO_WHO_PROCESS: libc::c_long = 1;
const IOPRIO_CLASS_SHIFT: u32 = 13;
const IOPRIO_CLASS_BEST_EFFORT: libc::c_long = 2;

/// Returns the nice value of this thread.
pub(crate) fn nice() -> i32 {
    getpriority_process(None).unwrap_or(0)
}

/// Sets the nice value of a thread, or of this thread for the id 0.
pub(crate) fn set_nice(thread: i32, nice: i32) -> io::Result<()> {
    Ok(setpriority_process(Pid::from_raw(thread), nice)?)
}

/// Sets the I/O priority of a thread, from 0 (highest) to 7. The real-time and idle classes are an
/// operator's choice, and stay as they are.
#[allow(unsafe_code, reason = "std and rustix have no ioprio calls")]
pub(crate) fn set_io_level(thread: i32, level: u8) {
    let thread = libc::c_long::from(thread);
    let wanted = (IOPRIO_CLASS_BEST_EFFORT << IOPRIO_CLASS_SHIFT) | libc::c_long::from(level);
    // SAFETY: the calls access no memory.
    unsafe {
        let current = libc::syscall(libc::SYS_ioprio_get, IOPRIO_WHO_PROCESS, thread);
        if matches!(current >> IOPRIO_CLASS_SHIFT, 0 | IOPRIO_CLASS_BEST_EFFORT) {
            libc::syscall(libc::SYS_ioprio_set, IOPRIO_WHO_PROCESS, thread, wanted);
        }
    }
}

/// Returns whether this process has started its session.
pub(crate) fn leads_session() -> bool {
    // rustix cannot represent the id 0 of a session that began in another PID namespace.
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let session = stat.rsplit_once(") ").and_then(|(_, fields)| fields.split(' ').nth(3));
    session.is_some() && session == stat.split(' ').next()
}

/// Returns the number of cores that this thread may run on.
pub(crate) fn usable_cores() -> Option<u32> {
    rustix::thread::sched_getaffinity(None).ok().map(|cores| cores.count())
}
