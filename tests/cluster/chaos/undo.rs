//! The actions that end faults.

use std::collections::BTreeSet;
use std::path::PathBuf;

use super::tools::{Limit, MemoryHog, Tracer};

/// How to end a fault.
#[derive(Debug)]
pub(super) enum Undo {
    Nothing,
    /// Start these hosts' processes again.
    Start(Vec<usize>),
    /// Send SIGCONT to a frozen server or worker.
    Thaw(usize),
    /// Send SIGCONT to keeper or task processes.
    Continue(Vec<u32>),
    /// Heal these links. Holds the count of affected frames before the fault.
    Heal(BTreeSet<(u8, u8)>, usize),
    /// End the delay, loss or throttling on all links.
    ClearLinkFaults(usize),
    /// Check the effect of a failed fsync, and restart the node.
    AfterSyncError(usize, Tracer),
    /// Stop delaying fsyncs.
    StopSyncDelay(Tracer),
    /// Plug the disk in again, and start the node.
    Replug(usize),
    /// Free the disk space, and restart the node if it exited.
    FreeSpace(usize, PathBuf),
    /// Reset a clock. Holds whether it is skewed now, and by how many seconds.
    ResetClock(usize, bool, i64),
    /// Remove the CPU limit.
    RemoveLimit(Limit),
    /// Stop the memory hog, and restart the process if the OOM killer hit it.
    StopMemoryHog(usize, MemoryHog),
}
