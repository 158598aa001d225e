//! Returns freed memory to the kernel, so that a server shrinks again after a burst of work.

use std::time::Duration;

use quorate_raft::{Node, platform};
use quorate_worker::sys;

/// The time between two releases on a busy node. Each takes a few milliseconds.
const RELEASE_EVERY: Duration = Duration::from_secs(5);

/// Releases memory after the start, and then whenever entries have been applied.
pub(super) async fn release_freed(node: Node) {
    sys::limit_idle_heap();
    let mut applied = node.applied();
    loop {
        applied.mark_unchanged();
        tokio::time::sleep(RELEASE_EVERY).await;
        if platform::blocking(sys::trim_heap).await.is_err() || applied.changed().await.is_err() {
            return;
        }
    }
}
