//! Lets a worker's running tasks finish before it shuts down.

use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::WorkerHandle;
use crate::agent::AgentCommand;

/// The agent's own deadline. It is never reached, because the caller decides about the tasks that
/// remain after its timeout.
const NO_DEADLINE: Duration = Duration::from_hours(365 * 24);

/// How long a drained worker waits for its last logs and artifacts to reach another node.
const COPIES_MAX: Duration = Duration::from_secs(3);

/// Poll interval while waiting for those copies.
const COPIES_RECHECK: Duration = Duration::from_millis(50);

impl WorkerHandle {
    /// Takes no new tasks and waits up to `limit` for the running ones, while the lease is still
    /// renewed. Returns whether they all finished. Call [`stop`](Self::stop) or
    /// [`detach`](Self::detach) next.
    pub async fn drain(&self, limit: Duration) -> bool {
        self.leaving.send_replace(true);
        let (done, drained) = oneshot::channel();
        let _ = self.commands.send(AgentCommand::Drain { patience: NO_DEADLINE, done }).await;
        let running = self.probe.counters.running();
        tracing::info!(running, timeout = ?limit, "draining; signal again to stop at once");
        if !matches!(timeout(limit, drained).await, Ok(Ok(()))) {
            let running = self.probe.counters.running();
            tracing::warn!(running, "the drain timed out");
            return false;
        }
        // The disk of a container may not come back.
        let copied = async {
            while self.probe.logs.uncopied.len() > 0 {
                sleep(COPIES_RECHECK).await;
            }
        };
        if timeout(COPIES_MAX, copied).await.is_err() {
            let attempts = self.probe.logs.uncopied.len();
            tracing::info!(attempts, "some task logs have no copy on another node");
        }
        true
    }

    /// Like [`drain`](Self::drain), for a worker whose disk belongs to no node. While it has a
    /// lease, it spends the rest of `limit` on copying its files.
    pub async fn drain_and_copy(&self, limit: Duration) -> bool {
        let (deadline, probe) = (Instant::now() + limit, self.probe());
        let is_drained = self.drain(limit).await;
        while self.probe.logs.uncopied.len() > 0
            && probe.read().lease_left.is_some()
            && Instant::now() < deadline
        {
            sleep(COPIES_RECHECK).await;
        }
        is_drained
    }
}
