//! The handle of a running worker, and the ways to shut it down.

mod drain;

use std::time::Duration;

use quorate_runtime::protocol::status::WorkerProbe;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;

use crate::agent::AgentCommand;
use crate::remote::{Chore, JanitorHandle, Submissions};
use crate::status::Probe;

/// How long a stopping worker waits for its last reports, if no leader renews the lease.
const REPORTS_MAX: Duration = Duration::from_secs(2);

/// How long a stopping worker waits until its finished jobs are removed from their engines.
const REMOVALS_MAX: Duration = Duration::from_secs(10);

/// How long a stopping worker waits for the session to release the lease.
const RELEASE_MAX: Duration = Duration::from_secs(2);

/// A running worker. Dropping the handle kills its tasks. [`stop`](Self::stop) shuts down
/// gracefully, and `detach` leaves the tasks running.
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
    pub(crate) kill_after: Duration,
}

impl WorkerHandle {
    /// Leaves running tasks to the next worker in this directory. That worker adopts them if it
    /// starts before the lease expires. It adopts `on_master_loss: continue` tasks at any time.
    pub async fn detach(mut self) {
        self.submissions.close().await;
        if self.probe.counters.running() > 0 {
            self.probe.lease_handle.request_extension().await;
        }
        let _ = self.commands.send(AgentCommand::Detach).await;
        let Some(agent) = self.agent.take() else { return };
        // Resolves when the agent thread exits.
        let _ = agent.await;
    }

    /// Shuts down gracefully: lets tasks run for `patience`, stops the remaining ones, reports
    /// their results and releases the lease. Returns when no task process remains.
    pub async fn stop(mut self, patience: Duration) {
        // Notify the leader first, so that it assigns as few new tasks as possible.
        self.leaving.send_replace(true);
        let (done, drained) = oneshot::channel();
        let _ = self.commands.send(AgentCommand::Drain { patience, done }).await;
        let late = async {
            tokio::time::sleep(patience).await;
            self.submissions.finished().await;
            // Killing can take slightly longer than the grace period.
            tokio::time::sleep(2 * self.kill_after).await;
        };
        let is_drained = tokio::select! {
            biased;
            drained = drained => drained.is_ok(),
            () = late => false,
        };
        if !is_drained {
            tracing::error!("some tasks did not exit; shutting down without releasing the lease");
        } else {
            let recorded = self.probe.outbox.emptied();
            if !self.probe.lease_handle.await_commit(REPORTS_MAX, recorded).await {
                tracing::warn!(
                    reports = self.probe.outbox.len(),
                    "shutting down with uncommitted reports"
                );
            } else {
                let (done, removed) = oneshot::channel();
                let _ = self.janitor.try_send(Chore::Flush(done));
                // A later worker removes the rest.
                let _ = tokio::time::timeout(REMOVALS_MAX, removed).await;
            }
            self.release.send_replace(true);
            if tokio::time::timeout(RELEASE_MAX, &mut self.session).await.is_err() {
                tracing::warn!("the leader is not responding; shutting down without notifying it");
            }
        }
        let Some(agent) = self.agent.take() else { return };
        drop(self);
        // Resolves when the agent thread exits.
        let _ = agent.await;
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
