//! Finds the workers that a task may go to, however busy they are.

use std::collections::BTreeSet;

use super::heads::Head;
use crate::state::State;
use crate::state::ready_queue::QueueKey;
use crate::state::share::{Share, WorkerScope};
use crate::types::id::{DurationMs, TaskId, WorkerId};
use crate::types::journal::WAITING_FLOWS_MAX;
use crate::types::worker::Worker;
use crate::types::workflow::Requirements;

/// The inputs of a planning pass.
#[derive(Clone, Copy)]
pub(super) struct Cluster<'s> {
    pub(super) state: &'s State,
    /// Other workers get nothing: their lease may be valid, but they cannot be notified.
    pub(super) connected: &'s BTreeSet<WorkerId>,
    /// Workers that could be started, to find out the [demand](mod@super::demand).
    pub(super) imagined: Option<Imagined<'s>>,
}

/// Empty workers of one description.
#[derive(Clone, Copy)]
pub(super) struct Imagined<'s> {
    pub(super) worker: &'s Worker,
    pub(super) scope: WorkerScope<'s>,
    pub(super) count: u64,
}

/// The id of the first imagined worker. It is higher than every real one.
pub(super) const IMAGINED: WorkerId = WorkerId(u64::MAX - u32::MAX as u64);

/// A task that needs a worker.
pub(super) struct Candidate<'s> {
    pub(super) task: TaskId,
    /// `None` for an orphaned job, which precedes all ready tasks.
    pub(super) key: Option<QueueKey>,
    pub(super) demand: &'s Requirements,
    pub(super) share: &'s Share,
    avoided: BTreeSet<WorkerId>,
}

impl Candidate<'_> {
    pub(super) fn is_preemptible(&self) -> bool {
        self.key.is_some_and(QueueKey::is_preemptible)
    }

    pub(super) fn waited(&self, state: &State) -> DurationMs {
        let found = state.task(self.task).ok();
        let due = found.and_then(|it| it.job()?.orphan).map(|orphan| orphan.due);
        let since = due.or_else(|| Some(found?.ready?.at));
        since.map_or(DurationMs(0), |at| state.now().since(at))
    }
}

impl<'s> Cluster<'s> {
    pub(super) fn ready(self, share: &'s Share, (key, demand): Head<'s>) -> Candidate<'s> {
        let (task, mut avoided) = (key.task, BTreeSet::new());
        if demand.job.is_some() {
            avoided = self.state.avoided_workers(task, self.connected.iter().copied());
        }
        Candidate { task, key: Some(key), demand, share, avoided }
    }

    pub(super) fn orphan(self, task: TaskId) -> Option<Candidate<'s>> {
        let demand = &self.state.task_definition(task).ok()?.demand;
        let share = self.state.share_of(task.run);
        Some(Candidate { task, key: None, demand, share, avoided: BTreeSet::new() })
    }

    /// Whether a task may run on a worker, apart from its size.
    pub(super) fn suits(
        self,
        task: &Candidate<'_>,
        (id, worker): (WorkerId, &Worker),
        scope: WorkerScope<'_>,
    ) -> bool {
        worker.matches(task.demand)
            && scope.includes(&task.share.namespace)
            && !task.avoided.contains(&id)
            && self.tolerates(task, worker)
    }

    /// An orphaned job needs any worker, because it is running already.
    pub(super) fn tolerates(self, task: &Candidate<'_>, worker: &Worker) -> bool {
        let is_one_flow_too_many = worker.waiting.len() >= WAITING_FLOWS_MAX
            && self.state.task_definition(task.task).is_ok_and(|spec| spec.conduct.has_journal)
            && !self.state.is_within_step(task.task.run);
        task.key.is_none() || self.state.tolerates(task.task, worker) && !is_one_flow_too_many
    }

    pub(super) fn scope_of(self, (id, worker): (WorkerId, &Worker)) -> WorkerScope<'s> {
        let imagined = self.imagined.filter(|_| id >= IMAGINED);
        imagined.map_or_else(|| self.state.scope_of(worker), |it| it.scope)
    }

    /// Whether a connected worker would take the task if it were idle.
    pub(super) fn could_take(self, task: &Candidate<'_>, (id, it): (WorkerId, &Worker)) -> bool {
        it.is_live()
            && it.is_eligible()
            && task.demand.resources.fit_in(it.resources)
            && self.suits(task, (id, it), self.scope_of((id, it)))
    }

    /// Returns the connected workers, and the first imagined one.
    pub(super) fn workers(self) -> impl Iterator<Item = (WorkerId, &'s Worker)> {
        let real = self.connected.iter();
        let real = real.filter_map(move |&id| Some((id, self.state.workers().get(&id)?)));
        real.chain(self.imagined.filter(|it| it.count > 0).map(|it| (IMAGINED, it.worker)))
    }
}
