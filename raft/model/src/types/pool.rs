//! Pools: slots that tasks of all workflows share.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::state::{State, Timer};
use crate::workflow::PoolShare;
use crate::{Mark, Name, Rejection, TaskId, VersionTag, WorkerId};

/// Slots that tasks of all workflows share. A task runs only while it holds the slots it needs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Pool {
    /// The size of the pool. At 0, no task that needs the pool starts.
    pub slots: u32,
    /// The number of slots in use. Can exceed `slots` if the pool shrank while tasks were running.
    pub taken: u32,
    /// The running tasks and the number of slots that each holds.
    pub held: BTreeMap<TaskId, u32>,
    /// Starts at 1 and increases each time the pool is set.
    pub version: u32,
    /// When the pool was last set.
    pub changed: Mark,
}

impl Pool {
    /// Whether the pool has enough free slots for `share`.
    #[must_use]
    pub fn has_room_for(&self, share: &PoolShare) -> bool {
        self.taken.saturating_add(share.slots) <= self.slots
    }

    /// Returns the version tag for optimistic concurrency control.
    #[must_use]
    pub fn tag(&self) -> VersionTag {
        VersionTag::new(self.version, self.changed.index)
    }

    /// Rejects a change if the caller expected a different version of the pool.
    pub(crate) fn expect(
        found: Option<&Self>,
        name: &Name,
        expected: Option<VersionTag>,
    ) -> Result<(), Rejection> {
        match VersionTag::mistake(expected, found.map(Self::tag)) {
            Some((expected, current)) => {
                Err(Rejection::PoolMismatch { pool: name.clone(), expected, current })
            }
            None => Ok(()),
        }
    }

    pub(crate) fn take(&mut self, task: TaskId, slots: u32) {
        self.held.insert(task, slots);
        self.taken = self.taken.saturating_add(slots);
    }

    pub(crate) fn release(&mut self, task: TaskId) {
        let slots = self.held.remove(&task).unwrap_or_default();
        self.taken = self.taken.saturating_sub(slots);
    }
}

impl State {
    /// Reserves the worker resources and pool slots that a task needs.
    pub(crate) fn take_up(&mut self, worker: WorkerId, task: TaskId) {
        let Ok(said) = self.task_definition(task) else { return };
        let (resources, share) = (said.demand.resources, said.demand.pool.clone());
        self.workers.entry(worker).and_modify(|holder| {
            holder.running.insert(task);
            holder.taken = holder.taken.plus(resources);
        });
        if let Some(PoolShare { name, slots }) = share {
            self.pools.entry(name).and_modify(|pool| pool.take(task, slots));
        }
        self.weigh(task);
    }

    /// Releases a task's worker resources and pool slots, however its attempt ended.
    pub(crate) fn give_back(&mut self, worker: WorkerId, task: TaskId) {
        let Ok(said) = self.task_definition(task) else { return };
        let (resources, share) = (said.demand.resources, said.demand.pool.clone());
        if let Some(holder) = self.workers.get_mut(&worker) {
            holder.running.remove(&task);
            holder.taken = holder.taken.minus(resources);
            // Once its last attempt that outlived the lease ends, the worker can be forgotten.
            if let (Some(at), epoch) = (holder.forgotten_at(), holder.epoch) {
                self.set_timer(at, Timer::ForgetWorker(worker, epoch));
            }
        }
        if let Some(PoolShare { name, .. }) = share {
            self.pools.entry(name).and_modify(|pool| pool.release(task));
        }
        self.preemptible.remove(&task);
    }
}
