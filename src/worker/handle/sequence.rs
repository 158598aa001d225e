//! The steps with which every worker stops: end the tasks, report, copy files, release the lease,
//! and exit. A worker that leaves its tasks to a successor extends the lease instead.

use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::WorkerHandle;
use crate::agent::AgentCommand;
use crate::remote::Chore;
use crate::sys;

/// How long a stopping worker waits for its last reports, if no leader renews the lease.
const REPORTS_MAX: Duration = Duration::from_secs(2);

/// How long a stopping worker waits until its finished jobs are removed from their engines.
const REMOVALS_MAX: Duration = Duration::from_secs(10);

/// How long a stopping worker waits for the session to release the lease.
const RELEASE_MAX: Duration = Duration::from_secs(2);

/// Poll interval while waiting for copies.
const COPIES_RECHECK: Duration = Duration::from_millis(20);

/// How a stopping worker treats its running tasks.
#[derive(Clone, Copy, Debug)]
pub(super) enum Tasks {
    /// They are stopped after this time.
    Stop(Duration),
    /// They keep running, for the next agent.
    Leave,
}

impl WorkerHandle {
    /// Spends up to `copy_time` on copies. Returns whether the cluster has every result and file.
    pub(super) async fn shut_down(mut self, tasks: Tasks, copy_time: Duration) -> bool {
        let have_ended = match tasks {
            Tasks::Stop(patience) => self.end_tasks(patience).await,
            Tasks::Leave => false,
        };
        if have_ended {
            self.deliver_reports().await;
        }
        if !copy_time.is_zero() {
            self.copy_files(tasks, copy_time).await;
        }
        match tasks {
            Tasks::Leave => self.hand_over().await,
            Tasks::Stop(_) if have_ended => self.release_lease().await,
            Tasks::Stop(_) => {
                tracing::error!(
                    "some tasks did not exit; shutting down without releasing the lease"
                );
            }
        }
        let (is_complete, agent) = (self.has_delivered_all(), self.agent.take());
        // Without its handle, the agent ends its keepers.
        let _kept = matches!(tasks, Tasks::Leave).then_some(self);
        if let Some(agent) = agent {
            // Resolves when the agent thread exits.
            let _ = agent.await;
        }
        is_complete
    }

    /// Takes no more tasks. The receiver resolves when none runs.
    pub(super) async fn begin_drain(&self, patience: Duration) -> oneshot::Receiver<()> {
        // Notify the leader first, so that it assigns as few new tasks as possible.
        self.leaving.send_replace(true);
        self.probe.logs.uncopied.hurry.cancel();
        let (done, drained) = oneshot::channel();
        let _ = self.commands.send(AgentCommand::Drain { patience, done }).await;
        drained
    }

    async fn end_tasks(&self, patience: Duration) -> bool {
        let drained = self.begin_drain(patience).await;
        let late = async {
            sleep(patience).await;
            self.submissions.finished().await;
            // Killing can take slightly longer than the grace period.
            sleep(2 * self.kill_after).await;
        };
        tokio::select! {
            biased;
            drained = drained => drained.is_ok(),
            () = late => false,
        }
    }

    async fn deliver_reports(&self) {
        if self.probe.lease_handle.await_commit(REPORTS_MAX, self.probe.outbox.emptied()).await {
            let (done, removed) = oneshot::channel();
            let _ = self.janitor.try_send(Chore::Flush(done));
            // A later worker removes the rest.
            let _ = timeout(REMOVALS_MAX, removed).await;
        }
    }

    /// Waits until another node has the logs and artifacts, because this disk may not come back.
    pub(super) async fn copy_files(&self, tasks: Tasks, limit: Duration) {
        let (end, lease) = (Instant::now() + limit, &self.probe.lease_handle);
        self.probe.logs.uncopied.hurry.cancel();
        let goes_on = || {
            let has_lease = lease.held(sys::boottime()).is_some();
            match tasks {
                // During an election, no leader would hear of the release either.
                _ if self.is_ephemeral => {
                    !self.has_delivered_all() || has_lease && !lease.is_answered()
                }
                // The successor needs the rest of the lease.
                Tasks::Leave => lease.is_answered() && !self.probe.logs.uncopied.is_done(),
                Tasks::Stop(_) => has_lease && !self.probe.logs.uncopied.is_done(),
            }
        };
        while goes_on() && Instant::now() < end {
            sleep(COPIES_RECHECK).await;
        }
        let attempts = self.probe.logs.uncopied.len();
        if attempts > 0 {
            tracing::info!(attempts, "some task logs have no copy on another node");
        }
    }

    pub(super) fn has_delivered_all(&self) -> bool {
        // An attempt counts as running while its artifacts are copied.
        let is_copying = self.is_ephemeral && self.probe.counters.running() > 0;
        !is_copying && self.probe.outbox.len() == 0 && self.probe.logs.uncopied.is_empty()
    }

    async fn release_lease(&mut self) {
        let reports = self.probe.outbox.len();
        if reports > 0 {
            tracing::warn!(reports, "shutting down with uncommitted reports");
        }
        self.release.send_replace(true);
        if timeout(RELEASE_MAX, &mut self.session).await.is_err() {
            tracing::warn!("the leader is not responding; shutting down without notifying it");
        }
    }

    async fn hand_over(&self) {
        // An attempt that is assigned from now on might never arrive, and would count as lost.
        self.leaving.send_replace(true);
        self.submissions.close().await;
        if self.probe.counters.running() > 0 {
            self.probe.lease_handle.request_extension().await;
        }
        let _ = self.commands.send(AgentCommand::Detach).await;
    }
}
