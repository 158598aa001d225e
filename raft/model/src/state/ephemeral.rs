//! The tasks that an ephemeral worker may get.

use crate::state::State;
use crate::types::id::TaskId;
use crate::types::worker::Worker;
use crate::types::workflow::OnMasterLoss;

impl State {
    /// Whether a ready task may start on a worker, as far as that worker's life span is concerned.
    ///
    /// A task whose author has declared its loss costly goes to an ephemeral worker only if that
    /// author selects workers by their labels.
    pub(crate) fn tolerates(&self, task: TaskId, worker: &Worker) -> bool {
        !*worker.is_ephemeral
            || self.task_definition(task).is_ok_and(|spec| {
                !spec.demand.labels.is_empty()
                    || !spec.declares_once() && spec.on_master_loss == OnMasterLoss::Stop
            })
    }

    /// Whether a ready task would start, if it tolerated the workers that match it.
    pub(super) fn lacks_permanent_worker(&self, task: TaskId) -> bool {
        let Ok(spec) = self.task_definition(task) else { return false };
        let mut suited = self.workers.values().filter(|it| {
            it.is_live()
                && it.is_eligible()
                && it.matches(&spec.demand)
                && spec.demand.resources.fit_in(it.resources)
                && self.serves(it, task.run)
        });
        suited.next().is_some_and(|first| !self.tolerates(task, first))
            && !suited.any(|other| self.tolerates(task, other))
    }
}
