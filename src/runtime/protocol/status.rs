//! The status of an embedded worker, which its server exports as metrics.

use std::fmt::Debug;
use std::time::Duration;

use prometheus_client::registry::Registry;

/// Reads the status of a worker that runs in this process.
pub trait WorkerProbe: Debug + Send + Sync {
    /// Registers the metrics that are updated on events instead of being sampled.
    fn register(&self, registry: &mut Registry);

    /// Returns the current status.
    fn read(&self) -> WorkerStatus;
}

/// A snapshot of a worker's status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WorkerStatus {
    /// Remaining lease time, if the worker holds a lease.
    pub lease_left: Option<Duration>,
    /// Maximum number of concurrent attempts.
    pub slots: u32,
    /// Number of running attempts.
    pub running: usize,
    /// Attempts started since the worker started.
    pub started_total: u64,
    /// Reports that are not committed yet.
    pub reports_pending: usize,
    /// Whether the disk is full, which blocks new attempts.
    pub is_disk_full: bool,
    /// Attempts whose logs and artifacts are not replicated to another node yet.
    pub copies_pending: usize,
}
