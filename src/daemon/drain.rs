//! Drains a server before it shuts down.
//!
//! A worker keeps its lease only while the cluster has a quorum. When a whole cluster is stopped,
//! the idle nodes must therefore stay until the busy ones have drained.

use std::time::Duration;

use quorate_model::State;
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use super::Server;

/// How long a busy worker has to announce that it is stopping together with this node.
const ANNOUNCEMENT_MAX: Duration = Duration::from_secs(3);

/// How long a node waits for other workers without a quorum. It cannot help them then, and would
/// never learn that they have finished. An election takes less time.
const NO_QUORUM_MAX: Duration = Duration::from_secs(5);

/// Poll interval while waiting for other workers.
const RECHECK: Duration = Duration::from_millis(100);

impl Server {
    /// Takes no new tasks and keeps serving for up to `limit`, until the running tasks of this node
    /// and of other draining workers have finished. Returns whether this node's tasks finished.
    pub(crate) async fn drain(&self, limit: Duration) -> bool {
        let began = Instant::now();
        if let Some(worker) = &self.worker
            && !worker.drain(limit).await
        {
            return false;
        }
        let left = limit.saturating_sub(began.elapsed());
        if timeout(left, self.wait_for_draining_workers(began)).await.is_err() {
            warn!("the drain timed out while other workers still run tasks");
        }
        true
    }

    async fn wait_for_draining_workers(&self, began: Instant) {
        let (mut had_quorum, mut is_logged) = (Instant::now(), false);
        while had_quorum.elapsed() < NO_QUORUM_MAX {
            let (draining, others) = self.node.with_state(count_busy_workers);
            if draining == 0 && (others == 0 || began.elapsed() >= ANNOUNCEMENT_MAX) {
                return;
            }
            if draining > 0 && !std::mem::replace(&mut is_logged, true) {
                info!(workers = draining, "serving until the draining workers have finished");
            }
            sleep(RECHECK).await;
            if self.node.status().quorate {
                had_quorum = Instant::now();
            }
        }
    }
}

/// Counts the live workers that run tasks: those that are shutting down, and the others.
fn count_busy_workers(state: &State) -> (usize, usize) {
    let busy = || state.workers().values().filter(|it| it.is_live() && !it.running.is_empty());
    let draining = busy().filter(|worker| worker.leaving.is_some()).count();
    (draining, busy().count() - draining)
}
