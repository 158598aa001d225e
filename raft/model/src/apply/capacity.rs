//! Reserves and releases worker resources and pool slots.

use crate::state::State;
use crate::types::id::{TaskId, WorkerId};
use crate::types::timer::Timer;
use crate::types::workflow::PoolShare;

impl State {
    /// Reserves the worker resources and pool slots that a task needs.
    pub(crate) fn reserve_capacity(&mut self, worker: WorkerId, task: TaskId) {
        let Ok(spec) = self.task_definition(task) else { return };
        let (resources, share) = (spec.demand.resources, spec.demand.pool.clone());
        self.workers.entry(worker).and_modify(|holder| {
            holder.running.insert(task);
            holder.taken = holder.taken.plus(resources);
        });
        if let Some(PoolShare { name, slots }) = share {
            self.pools.entry(name).and_modify(|pool| pool.take(task, slots));
        }
        self.update_preemptible(task);
    }

    /// Releases a task's worker resources and pool slots, however its attempt ended.
    pub(crate) fn release_capacity(&mut self, worker: WorkerId, task: TaskId) {
        let Ok(spec) = self.task_definition(task) else { return };
        let (resources, share) = (spec.demand.resources, spec.demand.pool.clone());
        if let Some(holder) = self.workers.get_mut(&worker) {
            holder.running.remove(&task);
            holder.taken = holder.taken.minus(resources);
            // Once its last attempt that outlived the lease ends, the worker can be forgotten.
            if let (Some(at), epoch) = (holder.removed_at(), holder.epoch) {
                self.set_timer(at, Timer::ForgetWorker(worker, epoch));
            }
        }
        if let Some(PoolShare { name, .. }) = share {
            self.pools.entry(name).and_modify(|pool| pool.release(task));
        }
        self.preemptible.remove(&task);
    }
}
