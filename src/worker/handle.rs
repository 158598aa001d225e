//! The handle of a running worker, and the ways to shut it down.

mod idle;
mod sequence;

use std::sync::Arc;
use std::time::Duration;

use quorate_runtime::protocol::status::WorkerProbe;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::agent::AgentCommand;
use crate::remote::{JanitorHandle, Submissions};
use crate::starts::Starts;
use crate::status::Probe;
use sequence::Tasks;

pub use idle::Unneeded;

/// A drain without a time limit.
pub const NO_DEADLINE: Duration = Duration::from_hours(365 * 24);

/// How long a worker whose disk comes back waits for its last files to reach another node.
const COPIES_BRIEF: Duration = Duration::from_secs(3);

/// The least time that a stopping worker has for that. Kubernetes allows 30 s by default.
const COPIES_MIN: Duration = Duration::from_secs(20);

/// How long an ephemeral worker waits for the cluster to take its results and files.
const ABSENCE_MAX: Duration = Duration::from_secs(300);

/// How long an idle agent may take to confirm that it is idle.
const IDLE_DRAIN: Duration = Duration::from_secs(1);

/// How long after the worker its tasks may end, if one signal went to all of them.
const SIGNAL_SPREAD: Duration = Duration::from_millis(250);

/// A running worker. Dropping the handle kills its tasks. Every other way to end it takes the same
/// [steps](sequence).
#[derive(Debug)]
pub struct WorkerHandle {
    pub(crate) commands: mpsc::Sender<AgentCommand>,
    pub(crate) leaving: watch::Sender<bool>,
    pub(crate) release: watch::Sender<bool>,
    pub(crate) session: JoinHandle<()>,
    pub(crate) replicator: JoinHandle<()>,
    pub(crate) janitor: JanitorHandle,
    pub(crate) submissions: Submissions,
    pub(crate) agent: Option<oneshot::Receiver<()>>,
    pub(crate) probe: Probe,
    pub(crate) starts: Arc<Starts>,
    pub(crate) kill_after: Duration,
    pub(crate) is_ephemeral: bool,
}

impl WorkerHandle {
    /// Leaves running tasks to the next worker in this directory. That worker adopts them if it
    /// starts before the lease expires. It adopts `on_master_loss: continue` tasks at any time.
    pub async fn detach(self) {
        self.shut_down(Tasks::Leave, Duration::ZERO).await;
    }

    /// Lets tasks run for `patience`, stops the remaining ones, reports their results and releases
    /// the lease. Returns when no task process remains.
    pub async fn stop(self, patience: Duration) {
        self.shut_down(Tasks::Stop(patience), Duration::ZERO).await;
    }

    /// Ends a worker whose disk belongs to no node, and so first copies its files. Its tasks may
    /// finish within `drain`. The rest are stopped, unless `has_successor` leaves them running.
    /// Returns whether the cluster has every result and file.
    pub async fn leave(self, drain: Option<Duration>, has_successor: bool) -> bool {
        let end = Instant::now() + drain.unwrap_or_default();
        let is_drained = match drain {
            Some(limit) => self.await_tasks(limit).await,
            None => self.becomes_idle().await && self.await_tasks(IDLE_DRAIN).await,
        };
        let rest = end.saturating_duration_since(Instant::now());
        if self.is_ephemeral {
            self.shut_down(Tasks::Stop(Duration::ZERO), ABSENCE_MAX).await
        } else if has_successor && !is_drained {
            self.shut_down(Tasks::Leave, COPIES_BRIEF).await
        } else {
            self.shut_down(Tasks::Stop(Duration::ZERO), rest.max(COPIES_MIN)).await
        }
    }

    /// Takes no new tasks and waits up to `limit` for the running ones, while the lease is still
    /// renewed. Returns whether they all finished. Call [`stop`](Self::stop) or
    /// [`detach`](Self::detach) next.
    pub async fn drain(&self, limit: Duration) -> bool {
        let is_drained = self.await_tasks(limit).await;
        // The disk of a container may not come back.
        let uncopied = self.probe.logs.uncopied.len();
        if is_drained && uncopied > 0 {
            self.copy_files(Tasks::Stop(limit), COPIES_BRIEF).await;
        }
        is_drained
    }

    /// Tasks that got the same signal as the worker end a moment later, and need no successor.
    async fn becomes_idle(&self) -> bool {
        let idle = async {
            while !self.starts.is_empty() {
                sleep(SIGNAL_SPREAD / 10).await;
            }
        };
        timeout(SIGNAL_SPREAD, idle).await.is_ok() && self.probe.lease_handle.is_answered()
    }

    async fn await_tasks(&self, limit: Duration) -> bool {
        // The caller decides about the tasks that remain.
        let drained = self.begin_drain(NO_DEADLINE).await;
        let running = self.probe.counters.running();
        if running > 0 {
            tracing::info!(running, timeout = ?limit, "draining; signal again to stop at once");
        }
        let is_drained = matches!(timeout(limit, drained).await, Ok(Ok(())));
        if !is_drained {
            tracing::warn!(running = self.probe.counters.running(), "the drain timed out");
        }
        is_drained
    }

    /// Returns a handle for reading the worker's status.
    pub fn probe(&self) -> Box<dyn WorkerProbe> {
        Box::new(self.probe.clone())
    }
}

impl Drop for WorkerHandle {
    /// Aborting the session closes the agent's command channel, so the agent exits too.
    fn drop(&mut self) {
        self.session.abort();
        self.replicator.abort();
    }
}
