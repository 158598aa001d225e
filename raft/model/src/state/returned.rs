//! Remote jobs that a worker has given back unsubmitted, because its engine does not answer.
//!
//! Placement avoids that worker for a while, if another one suits the task. The time grows with the
//! outage, so a task that no worker can submit moves less and less often, and reaches its timeout.

use std::collections::BTreeSet;

use crate::state::State;
use crate::types::id::{DurationMs, TaskId, UnixMs, WorkerId};
use crate::types::task::{ATTEMPTS_KEPT_MAX, AttemptRecord, Outcome};

/// The shortest time for which a worker is avoided.
const AVOID_MIN: DurationMs = DurationMs(30_000);

impl State {
    /// Whether a running remote job would go to another of the `connected` workers, if its worker
    /// gave it back at `now`.
    #[must_use]
    pub fn has_other_worker(
        &self,
        task: TaskId,
        connected: &BTreeSet<WorkerId>,
        now: UnixMs,
    ) -> bool {
        let own = self.task(task).ok().and_then(|it| it.running_attempt()).map(|it| it.worker);
        let avoided = self.avoidances(task, now).map(|(worker, _)| worker).chain(own).collect();
        // Beyond this limit, the start of the outage would be forgotten.
        self.returns(task).len() < ATTEMPTS_KEPT_MAX
            && connected.difference(&avoided).any(|&worker| self.could_run(worker, task))
    }

    /// Returns the workers that must not get a ready task, because one of `others` may do better.
    pub(crate) fn avoided_workers(
        &self,
        task: TaskId,
        mut others: impl Iterator<Item = WorkerId>,
    ) -> BTreeSet<WorkerId> {
        let avoided: BTreeSet<_> = self.avoidances(task, self.now()).map(|(id, _)| id).collect();
        let is_better = |worker| !avoided.contains(&worker) && self.could_run(worker, task);
        if !avoided.is_empty() && others.any(is_better) { avoided } else { BTreeSet::new() }
    }

    /// Returns when the first task of a line may next go to a worker that it avoids now.
    pub(super) fn next_avoidance_end(&self) -> Option<UnixMs> {
        let lines = self.special_lines().filter(|(demand, _)| demand.job.is_some());
        let heads = lines.filter_map(|(_, line)| line.first());
        heads.flat_map(|head| self.avoidances(head.task, self.now())).map(|(_, end)| end).min()
    }

    /// Whether a worker suits a task, however busy the worker is.
    fn could_run(&self, worker: WorkerId, task: TaskId) -> bool {
        self.workers.get(&worker).zip(self.task_definition(task).ok()).is_some_and(|(it, spec)| {
            it.is_live()
                && it.is_eligible()
                && self.serves(it, task.run)
                && self.tolerates(task, it)
                && it.matches(&spec.demand)
                && spec.demand.resources.fit_in(it.resources)
        })
    }

    /// Returns the workers that a task avoids at `now`, and until when.
    fn avoidances(&self, task: TaskId, now: UnixMs) -> impl Iterator<Item = (WorkerId, UnixMs)> {
        let returns = self.returns(task);
        let begun = returns.first().map_or(now, |first| first.assigned_at);
        let end = move |at: UnixMs| at.after(at.since(begun).max(AVOID_MIN));
        returns.iter().map(move |it| (it.worker, end(it.ended.at))).filter(move |it| it.1 > now)
    }

    /// Returns the last attempts of a remote job, as far back as all were given back.
    fn returns(&self, task: TaskId) -> &[AttemptRecord] {
        let is_remote = || self.task_definition(task).is_ok_and(|it| it.demand.job.is_some());
        let found = self.task(task).ok().filter(|it| !it.attempts.is_empty() && is_remote());
        let is_other = |record: &AttemptRecord| record.outcome != Outcome::Returned;
        found.and_then(|it| it.attempts.rsplit(is_other).next()).unwrap_or_default()
    }
}
