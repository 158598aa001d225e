//! Periodic maintenance: promotes learners, removes stale members, takes snapshots and purges the
//! log.

use std::sync::Weak;
use std::time::Duration;

use crate::node::Inner;
use crate::node::tasks::pace::Pace;
use crate::node::tasks::replacement::Replacer;
use crate::node::tasks::snapshots::Snapshots;

/// How often to check for learners to promote, snapshots to take and log entries to purge.
const MAINTENANCE_INTERVAL: Duration = Duration::from_millis(100);

/// Runs maintenance until the node is dropped. `look_back` is how many entries must stay readable.
pub(crate) async fn maintain(node: Weak<Inner>, snapshot_after_bytes: u64, look_back: u64) {
    let Some(applied) = node.upgrade().map(|inner| inner.replica.applied.subscribe()) else {
        return;
    };
    let mut pace = Pace::new(MAINTENANCE_INTERVAL, applied);
    let mut snapshots = Snapshots::new(look_back, snapshot_after_bytes);
    let mut replacer = Replacer::default();
    // The current joint configuration, and when it was first seen.
    let mut joint = None;
    loop {
        let Some(inner) = node.upgrade() else { return };
        // Runs before the first pause, to see the addresses that the node started with.
        replacer.run(&inner).await;
        drop(inner);
        pace.pause().await;
        let Some(inner) = node.upgrade() else { return };
        if inner.leadership.borrow().leads {
            inner.promote_learners().await;
            inner.finish_change(&mut joint).await;
        }
        snapshots.run(&inner).await;
    }
}
