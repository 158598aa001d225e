//! Detects tasks that exit because the whole service received SIGTERM.
//!
//! A service manager may signal the keeper and every task at once. A task that handles the signal
//! can then exit with any code, even 0, without having finished. Other tasks die of the signal. If
//! such a task lives on, only Quorate's own processes were signalled, and its result counts.

use std::fs;

use quorate_model::DurationMs;
use quorate_model::workflow::LimitReached;

use super::sandbox::children;
use super::wire::{Exit, Status};
use crate::sys::BootNs;

/// How long a task may take to act on the signal. systemd kills a service after this time.
const REACTION_MAX: DurationMs = DurationMs(90_000);

/// A signal that a running task may have received together with its keeper.
#[derive(Clone, Copy, Debug)]
pub(super) struct Interruption {
    until: BootNs,
    is_handled: bool,
}

impl Interruption {
    /// Notes the signal for the task in a sandbox.
    pub(super) fn of(sandbox: u32, now: BootNs) -> Self {
        let processes = children(sandbox);
        let is_handled = processes.is_empty() || processes.into_iter().any(may_handle_sigterm);
        Self { until: now.after(REACTION_MAX), is_handled }
    }

    /// Returns whether the signal may be the cause of an exit.
    pub(super) fn explains(self, exit: &Exit, now: BootNs) -> bool {
        now < self.until && (self.is_handled || is_terminated(exit))
    }
}

/// Whether a process catches or ignores SIGTERM, or is gone and so cannot be asked.
fn may_handle_sigterm(pid: u32) -> bool {
    let Ok(status) = fs::read_to_string(format!("/proc/{pid}/status")) else { return true };
    let has_sigterm = |mask: &str| {
        u64::from_str_radix(mask.trim(), 16)
            .is_ok_and(|mask| mask & (1 << (libc::SIGTERM - 1)) != 0)
    };
    let mut fields = status.lines().filter_map(|line| line.split_once(':'));
    fields.any(|(name, mask)| matches!(name, "SigCgt" | "SigIgn") && has_sigterm(mask))
}

/// Whether a task died of a signal that stops a service.
pub(super) fn is_terminated(exit: &Exit) -> bool {
    let signal = match exit.status {
        Status::Signal(signal) => signal,
        // This is how a shell reports a signal.
        Status::Code(code) => code - 128,
    };
    [libc::SIGHUP, libc::SIGTERM, libc::SIGKILL].contains(&signal)
        && *exit.usage.limit_reached != Some(LimitReached::Memory)
}
