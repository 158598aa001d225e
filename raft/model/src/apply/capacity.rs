//! Checks, reserves and releases worker resources and pool slots.

use crate::state::State;
use crate::types::id::{TaskId, WorkerId};
use crate::types::job::{JobError, SlotKind};
use crate::types::rejection::Rejection;
use crate::types::run::Run;
use crate::types::timer::Timer;
use crate::types::worker::Worker;
use crate::types::workflow::{PoolShare, Requirements, Resources, TaskDefinition};

/// Checks that a worker takes new tasks, suits this one and has room for it.
pub(crate) fn check_worker(
    task: TaskId,
    demand: &Requirements,
    (worker, holder): (WorkerId, &Worker),
) -> Result<(), Rejection> {
    if !holder.is_eligible() {
        return Err(Rejection::Ineligible { worker });
    }
    if holder.slots_free_of(demand.slot()) == 0 {
        return Err(Rejection::NoFreeSlot { worker });
    }
    check_match(task, demand, (worker, holder))?;
    if !demand.resources.fit_in(holder.resources_free()) {
        return Err(Rejection::ResourcesTaken { worker, task });
    }
    Ok(())
}

/// Checks that a worker has the labels and the kind that a task needs.
pub(crate) fn check_match(
    task: TaskId,
    demand: &Requirements,
    (worker, holder): (WorkerId, &Worker),
) -> Result<(), Rejection> {
    if !holder.has_labels(&demand.labels) {
        return Err(Rejection::LabelsDiffer { worker, task });
    }
    if holder.has_kind(demand) { Ok(()) } else { Err(JobError::KindMissing(task, worker).into()) }
}

/// Checks that a worker may get the tasks of this task's namespace.
pub(crate) fn check_scope(
    state: &State,
    task: TaskId,
    (worker, holder): (WorkerId, &Worker),
) -> Result<(), Rejection> {
    if state.serves(holder, task.run) { Ok(()) } else { Err(Rejection::Ineligible { worker }) }
}

/// The capacity that an attempt holds.
pub(crate) struct Claim {
    /// The position of the namespace's share.
    pub(crate) owner: usize,
    pool: Option<PoolShare>,
    resources: Resources,
    slot: SlotKind,
    is_limited: bool,
}

impl State {
    pub(crate) fn claim(&self, run: &Run, spec: &TaskDefinition) -> Claim {
        let (owner, demand) = (self.shares.position_of(run), &spec.demand);
        Claim {
            owner,
            pool: demand.pool.clone(),
            resources: demand.resources,
            slot: demand.slot(),
            is_limited: spec.active_limits.is_set(),
        }
    }

    /// Reserves the worker resources and pool slots that a task needs.
    pub(crate) fn reserve_capacity(&mut self, worker: WorkerId, task: TaskId, mut claim: Claim) {
        if let Some(PoolShare { name, slots }) = claim.pool.take() {
            self.pools.entry(name).and_modify(|pool| pool.take(task, slots));
        }
        if let Some(owner) = self.shares.0.get_mut(claim.owner) {
            owner.running = owner.running.saturating_add(1);
        }
        if claim.is_limited {
            self.count_active(task, 1);
        }
        self.reserve_slot(worker, task, &claim);
    }

    /// Reserves a slot and resources on a worker, unless the task already has them.
    pub(crate) fn reserve_worker(&mut self, worker: WorkerId, task: TaskId) {
        let Ok((run, _, spec)) = self.task_in_run(task) else { return };
        self.reserve_slot(worker, task, &self.claim(run, spec));
    }

    fn reserve_slot(&mut self, worker: WorkerId, task: TaskId, claim: &Claim) {
        let Claim { owner, resources, slot, .. } = *claim;
        let is_remote = slot == SlotKind::Remote;
        if let Some(holder) = self.workers.get_mut(&worker)
            && holder.running.insert(task)
        {
            holder.taken = holder.taken.plus(resources);
            holder.remote_running.0 = holder.remote_running.saturating_add(u32::from(is_remote));
            self.shares.0.start(owner, worker, slot, resources);
        }
        self.update_preemptible(task);
    }

    /// Releases a task's worker resources and pool slots, however its attempt ended.
    pub(crate) fn release_capacity(&mut self, worker: WorkerId, task: TaskId, mut claim: Claim) {
        self.set_waiting(worker, task, claim.owner, false);
        if let Some(PoolShare { name, .. }) = claim.pool.take() {
            self.pools.entry(name).and_modify(|pool| pool.release(task));
        }
        if let Some(owner) = self.shares.0.get_mut(claim.owner) {
            owner.running = owner.running.saturating_sub(1);
        }
        if claim.is_limited {
            self.count_active(task, -1);
        }
        self.release_slot(worker, task, &claim);
    }

    /// Says whether a running flow waits, and so takes no slot of its worker or its namespace.
    /// Returns whether that has changed.
    pub(super) fn set_waiting(
        &mut self,
        worker: WorkerId,
        task: TaskId,
        owner: usize,
        waits: bool,
    ) -> bool {
        let Some(holder) = self.workers.get_mut(&worker) else { return false };
        let has_changed =
            if waits { holder.waiting.0.insert(task) } else { holder.waiting.0.remove(&task) };
        if let Some(owner) = self.shares.0.get_mut(owner).filter(|_| has_changed) {
            owner.running = owner.running.saturating_add_signed(if waits { -1 } else { 1 });
        }
        has_changed
    }

    /// Releases a task's slot and resources on a worker, if it still has them.
    pub(crate) fn release_worker(&mut self, worker: WorkerId, task: TaskId) {
        let Ok((run, _, spec)) = self.task_in_run(task) else { return };
        self.release_slot(worker, task, &self.claim(run, spec));
    }

    fn release_slot(&mut self, worker: WorkerId, task: TaskId, claim: &Claim) {
        let Claim { owner, resources, slot, .. } = *claim;
        let is_remote = slot == SlotKind::Remote;
        if let Some(holder) = self.workers.get_mut(&worker)
            && holder.running.remove(&task)
        {
            holder.taken = holder.taken.minus(resources);
            holder.remote_running.0 = holder.remote_running.saturating_sub(u32::from(is_remote));
            if let Some(owner) = self.shares.0.get_mut(owner) {
                owner.release(worker, slot, resources);
            }
            // Once its last attempt that outlived the lease ends, the worker can be forgotten.
            if let (Some(at), epoch) = (holder.removed_at(), holder.epoch) {
                self.set_timer(at, Timer::ForgetWorker(worker, epoch));
            }
        }
        self.preemptible.remove(&task);
    }
}
