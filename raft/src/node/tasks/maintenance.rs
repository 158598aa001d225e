//! Periodic maintenance: promotes learners, removes stale members, takes snapshots and purges the
//! log.

use std::sync::Weak;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;

use crate::node::Inner;
use crate::node::tasks::replacement::Replacer;
use crate::platform;
use crate::types::LogId;

/// How often to check for learners to promote, snapshots to take and log entries to purge.
const MAINTENANCE_INTERVAL: Duration = Duration::from_millis(100);

/// An idle node takes a snapshot at this fraction of the usual entry or byte threshold, to shorten
/// the replay at its next start.
const IDLE_ENTRIES_DIVISOR: u64 = 4;
const IDLE_BYTES_DIVISOR: u64 = 16;

/// How long a node must see little traffic to count as idle.
const IDLE_AFTER: Duration = Duration::from_secs(5);

/// This many entries or bytes within one [`MAINTENANCE_INTERVAL`] count as busy. Bytes matter
/// because one entry can hold many requests.
const BUSY_ENTRIES: u64 = 10;
const BUSY_BYTES: u64 = 16 * 1024;

/// Runs maintenance until the node is dropped. `look_back` is how many entries must stay readable.
pub(crate) async fn maintain(node: Weak<Inner>, snapshot_after_bytes: u64, look_back: u64) {
    let (mut progress, mut replacer) = (Progress::default(), Replacer::default());
    loop {
        let Some(inner) = node.upgrade() else { return };
        // Runs before the first pause, to see the addresses that the node started with.
        replacer.run(&inner).await;
        drop(inner);
        tokio::time::sleep(MAINTENANCE_INTERVAL).await;
        let Some(inner) = node.upgrade() else { return };
        run_maintenance(&inner, snapshot_after_bytes, look_back, &mut progress).await;
    }
}

/// The state that maintenance keeps between rounds.
#[derive(Debug, Default)]
struct Progress {
    /// The index of the newest snapshot.
    snapshot: u64,
    /// The applied index, the bytes since the last snapshot, and when the node was last busy.
    applied: u64,
    bytes: u64,
    busy_at: Option<Instant>,
    /// The current joint configuration, and when it was first seen.
    joint: Option<(LogId, Instant)>,
}

impl Progress {
    /// Records the current progress, and returns whether the node is idle.
    fn is_idle(&mut self, applied: u64, bytes: u64, now: Instant) -> bool {
        if applied >= self.applied.saturating_add(BUSY_ENTRIES)
            || bytes >= self.bytes.saturating_add(BUSY_BYTES)
        {
            self.busy_at = Some(now);
        }
        (self.applied, self.bytes) = (applied, bytes);
        self.busy_at.is_none_or(|at| now.duration_since(at) >= IDLE_AFTER)
    }
}

/// Runs one round of maintenance.
async fn run_maintenance(
    inner: &Inner,
    snapshot_after_bytes: u64,
    look_back: u64,
    progress: &mut Progress,
) {
    if inner.leadership.borrow().leads {
        inner.promote_learners().await;
        inner.finish_change(&mut progress.joint).await;
    }
    let newest = inner.raft.metrics().borrow_watched().snapshot.map_or(0, |id| id.index);
    if newest > progress.snapshot {
        progress.snapshot = newest;
        purge_log(inner, look_back).await;
    }
    let applied = inner.replica.applied.borrow().0;
    let (entries, bytes) = (applied.saturating_sub(newest), inner.replica.bytes_since_snapshot());
    let is_idle = progress.is_idle(applied, bytes, Instant::now());
    let is_long = entries > look_back / IDLE_ENTRIES_DIVISOR
        || bytes > snapshot_after_bytes / IDLE_BYTES_DIVISOR;
    if bytes > snapshot_after_bytes || (is_idle && is_long) || inner.replica.damage.get().is_some()
    {
        // If the core is gone, the node stops anyway.
        let _ = inner.raft.trigger().snapshot().await;
    }
}

/// Purges the log up to the oldest retained snapshot. That snapshot and the remaining log rebuild
/// the state if a newer snapshot is damaged. The history is durable up to every snapshot.
async fn purge_log(inner: &Inner, look_back: u64) {
    let snapshots = inner.replica.snapshots.clone();
    match platform::blocking(move || snapshots.retain(look_back)).await {
        Ok(Ok(Some(oldest))) => {
            tracing::info!(upto = oldest.0, "purging the log");
            // If the core is gone, the node stops anyway.
            let _ = inner.raft.trigger().purge_log(oldest.0).await;
        }
        Ok(Ok(None)) => {}
        Ok(Err(error)) => tracing::warn!(%error, "could not remove old snapshots"),
        Err(error) => tracing::warn!(%error, "could not remove old snapshots"),
    }
}
