//! Worker status and metrics.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use quorate_runtime::protocol::status::{WorkerProbe, WorkerStatus};
use tokio::sync::watch;

use super::lease_handle::LeaseHandle;
use super::logs::Logs;
use super::outbox::Outbox;
use super::pressure::Shortage;
use super::sys;

/// Metrics that the agent updates.
#[derive(Debug)]
pub(crate) struct Counters {
    running: AtomicUsize,
    started: AtomicU64,
    /// Time taken to prepare each start, in seconds.
    took: Histogram,
}

impl Default for Counters {
    fn default() -> Self {
        // From a tenth of a millisecond to 26 s.
        let took = Histogram::new(exponential_buckets(0.0001, 4.0, 10));
        Self { running: AtomicUsize::default(), started: AtomicU64::default(), took }
    }
}

impl Counters {
    /// Records the time from a start request until the keeper received the attempt.
    pub(super) fn took(&self, span: Duration) {
        self.took.observe(span.as_secs_f64());
    }

    /// Counts a started attempt and updates the number of running attempts.
    pub(super) fn started(&self, running: usize) {
        self.started.fetch_add(1, Ordering::Relaxed);
        self.running.store(running, Ordering::Relaxed);
    }

    /// Updates the number of running attempts after one has finished.
    pub(super) fn ended(&self, running: usize) {
        self.running.store(running, Ordering::Relaxed);
    }

    /// Returns the number of running attempts.
    pub(super) fn running(&self) -> usize {
        self.running.load(Ordering::Relaxed)
    }

    pub(super) fn started_total(&self) -> u64 {
        self.started.load(Ordering::Relaxed)
    }
}

/// Reads the status of a worker in this process.
#[derive(Clone, Debug)]
pub(crate) struct Probe {
    pub(super) lease_handle: Arc<LeaseHandle>,
    pub(super) outbox: Arc<Outbox>,
    pub(super) counters: Arc<Counters>,
    pub(super) slots: u32,
    pub(super) shortage: watch::Receiver<Option<Shortage>>,
    pub(super) logs: Arc<Logs>,
}

impl WorkerProbe for Probe {
    fn register(&self, registry: &mut Registry) {
        let help = "Time this worker took to prepare an attempt for starting";
        registry.register("worker_start_seconds", help, self.counters.took.clone());
    }

    fn read(&self) -> WorkerStatus {
        let now = sys::boottime();
        WorkerStatus {
            lease_left: self.lease_handle.held(now).map(|held| held.deadline.since(now)),
            slots: self.slots,
            running: self.counters.running(),
            started_total: self.counters.started_total(),
            reports_pending: self.outbox.len(),
            is_disk_full: *self.shortage.borrow() == Some(Shortage::Disk),
            copies_pending: self.logs.uncopied.len(),
        }
    }
}
