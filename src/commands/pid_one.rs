//! A minimal init, for a server or worker that starts as PID 1 of a container.
//!
//! PID 1 inherits every orphan and must reap it, and the kernel drops the signals that it does not
//! handle. Waiting for any child inside the server would take exit statuses away from the code that
//! started those children. PID 1 therefore runs the same command line as its only child, and does
//! nothing but forward signals and reap.

use std::env;
use std::io;
use std::os::unix::process::{CommandExt as _, parent_id};
use std::process::{self, Command, ExitCode};

use anyhow::Context as _;
use futures_util::future::select_all;
use rustix::process::{Pid, Signal, WaitOptions, kill_process, wait};
use tokio::signal::unix::{SignalKind, signal};

/// The variable by which the child recognizes that its parent is this init.
const CHILD_MARKER: &str = "_QUORATE_INIT";

/// The signals to listen for. All but SIGCHLD are forwarded.
const SIGNALS: [Signal; 7] = [
    Signal::CHILD,
    Signal::TERM,
    Signal::INT,
    Signal::HUP,
    Signal::QUIT,
    Signal::USR1,
    Signal::USR2,
];

/// Shells and container engines report death by a signal as this number plus the signal's.
const SIGNAL_BASE: i32 = 128;

/// Returns whether this process is PID 1 of its namespace.
pub(crate) fn is_this_process() -> bool {
    process::id() == 1
}

/// Returns whether this process is the child of [`supervise`]. If so, the kernel kills the keeper
/// and all tasks when this process exits.
pub(crate) fn is_parent() -> bool {
    parent_id() == 1 && env::var_os(CHILD_MARKER).is_some()
}

/// Runs this process's command line as a child, and returns the child's exit code.
///
/// # Errors
///
/// Fails if the child cannot be started.
pub(crate) fn supervise() -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    runtime.block_on(async {
        // Listen before the child exists, so that its exit cannot be missed.
        let listeners = SIGNALS.iter().map(|it| signal(SignalKind::from_raw(it.as_raw())));
        let mut listeners = listeners.collect::<io::Result<Vec<_>>>()?;
        let child = spawn().context("could not start the child of PID 1; is /proc mounted?")?;
        loop {
            let next = listeners.iter_mut().map(|listener| Box::pin(listener.recv()));
            let (_, index, _) = select_all(next).await;
            if SIGNALS[index] != Signal::CHILD {
                // The child is not reaped yet, so no other process can have its pid.
                kill_process(child, SIGNALS[index])?;
            } else if let Some(code) = reap(child)? {
                return Ok(code);
            }
        }
    })
}

fn spawn() -> io::Result<Pid> {
    let mut command = Command::new(env::current_exe()?);
    // In this process group, the child would get Ctrl-C twice: from the terminal and from here.
    command.args(env::args_os().skip(1)).env(CHILD_MARKER, "1").process_group(0);
    command.spawn().map(|child| Pid::from_child(&child))
}

/// Reaps every process that has exited. Returns the exit code of `child` if it was one of them.
fn reap(child: Pid) -> io::Result<Option<ExitCode>> {
    while let Some((pid, status)) = wait(WaitOptions::NOHANG)? {
        if pid == child {
            let killed = status.terminating_signal().map(|signal| SIGNAL_BASE + signal);
            let code = status.exit_status().or(killed).and_then(|code| u8::try_from(code).ok());
            return Ok(Some(code.map_or(ExitCode::FAILURE, ExitCode::from)));
        }
    }
    Ok(None)
}
