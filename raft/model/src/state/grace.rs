//! The `disconnect_grace` of tasks and of their running attempts.

use crate::state::State;
use crate::types::id::{DurationMs, TaskId, WorkerId};
use crate::types::workflow::{Definition, KindFacts, OnLost, OnMasterLoss, TaskDefinition};

/// The grace of a task that nothing would replace. It covers the restart of a server.
const GRACE_DEFAULT: DurationMs = DurationMs(5 * 60_000);

impl Definition {
    /// Returns the grace of a task, if neither the task nor the cluster sets one.
    pub(crate) fn default_grace(&self, task: &TaskDefinition) -> Option<DurationMs> {
        // A flow that starts again repeats the calls whose end it could not report.
        let is_costly = task.on_lost != OnLost::Retry || task.conduct.has_journal;
        (*self.has_safe_defaults && is_costly).then_some(GRACE_DEFAULT)
    }
}

impl TaskDefinition {
    /// The longest `disconnect_grace`.
    pub const GRACE_MAX: DurationMs = DurationMs(24 * 3_600_000);

    /// Returns the grace of a new attempt, which is never shorter than its worker's lease.
    pub(crate) fn grace(
        &self,
        default: Option<DurationMs>,
        lease: DurationMs,
    ) -> Option<DurationMs> {
        let applies = self.on_master_loss == OnMasterLoss::Stop
            && self.poll.is_none()
            && self
                .demand
                .job
                .as_ref()
                .is_none_or(|job| KindFacts::of(job.kind.as_str()).job_has_grace);
        let grace = self.disconnect_grace.or(default).filter(|grace| applies && grace.0 > 0)?;
        Some(grace.min(Self::GRACE_MAX).max(lease))
    }
}

impl State {
    /// Returns the grace for which a running attempt stays assigned to a worker without a lease.
    /// A remote job need not stay, because its next attempt adopts it.
    #[must_use]
    pub fn local_grace(&self, task: TaskId) -> Option<DurationMs> {
        let running = self.task(task).ok()?.running_attempt()?;
        running
            .grace
            .filter(|_| self.task_definition(task).is_ok_and(|spec| spec.demand.job.is_none()))
    }

    /// Returns the shortest grace that keeps an attempt assigned to a worker.
    #[must_use]
    pub fn shortest_grace(&self, worker: WorkerId) -> Option<DurationMs> {
        let running = &self.workers.get(&worker)?.running;
        running.iter().filter_map(|&task| self.local_grace(task)).min()
    }
}
