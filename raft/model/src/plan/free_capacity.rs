//! The worker slots, resources and pool slots that are still unassigned in a planning pass.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::candidate::{Candidate, Cluster, IMAGINED};
use super::forecast::Forecast;
use super::reservation::Reservations;
use crate::state::share::WorkerScope;
use crate::types::id::{Name, WorkerId};
use crate::types::job::SlotKind;
use crate::types::worker::Worker;
use crate::types::workflow::{PoolShare, Requirements, Resources};

/// Whether a task leaves capacity for a second like it. Always true on a worker too small for two.
fn leaves_room_for_another(wanted: Resources, free: Resources, all: Resources) -> bool {
    wanted.fit_in(free.minus(wanted)) || !wanted.fit_in(all.minus(wanted))
}

/// The free slots of a worker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct FreeSlots {
    local: usize,
    remote: usize,
}

impl FreeSlots {
    pub(super) fn new(worker: &Worker) -> Self {
        Self { local: worker.slots_free(), remote: worker.slots_free_of(SlotKind::Remote) }
    }

    /// Returns the number of free slots that suit a task.
    pub(super) fn of(mut self, demand: &Requirements) -> usize {
        *self.of_mut(demand)
    }

    pub(super) fn of_mut(&mut self, demand: &Requirements) -> &mut usize {
        match demand.slot() {
            SlotKind::Local => &mut self.local,
            SlotKind::Remote => &mut self.remote,
        }
    }
}

/// A worker that has a free slot.
#[derive(Clone, Copy)]
struct FreeWorker<'s> {
    holder: &'s Worker,
    scope: WorkerScope<'s>,
    slots: FreeSlots,
    resources: Resources,
    /// The number of attempts. For a permanent worker, only those from before this pass.
    load: usize,
}

/// See the [module](self).
///
/// Backfills leave headroom for runs that become due: one slot on each multi-slot worker and in
/// each pool, and one whole worker among several single-slot workers.
pub(super) struct FreeCapacity<'s> {
    cluster: Cluster<'s>,
    workers: BTreeMap<WorkerId, FreeWorker<'s>>,
    /// Free pool slots.
    pools: BTreeMap<&'s Name, u32>,
    pub(super) reserved: Reservations<'s>,
}

impl<'s> FreeCapacity<'s> {
    /// Includes the capacity of the attempt whose end is forecast.
    pub(super) fn new(cluster: Cluster<'s>, forecast: Option<&Forecast<'_>>) -> Self {
        let state = cluster.state;
        let workers = cluster.workers().filter_map(|(id, holder)| {
            let (mut slots, mut taken) = (FreeSlots::new(holder), holder.taken);
            let mut load = holder.running.len();
            if let Some(Forecast { freed, .. }) = forecast.filter(|it| it.report.worker == id) {
                *slots.of_mut(freed) += usize::from(holder.is_live() && holder.is_eligible());
                (taken, load) = (taken.minus(freed.resources), load - 1);
            }
            let resources = holder.resources.minus(taken);
            (slots != FreeSlots::default()).then(|| {
                let scope = cluster.scope_of((id, holder));
                (id, FreeWorker { holder, scope, slots, resources, load })
            })
        });
        let workers: BTreeMap<_, _> = workers.collect();
        let freed = forecast.and_then(|it| it.freed.pool.as_ref());
        let pools = state.pools().iter().map(|(name, pool)| {
            let freed = freed.filter(|it| it.name == *name).map_or(0, |it| it.slots);
            (name, pool.slots.saturating_sub(pool.taken.saturating_sub(freed)))
        });
        let reserved =
            if workers.is_empty() { Reservations::default() } else { Reservations::new(cluster) };
        Self { cluster, workers, pools: pools.collect(), reserved }
    }

    pub(super) fn is_exhausted(&self) -> bool {
        self.workers.is_empty()
    }

    /// Returns the suitable permanent worker with the most free slots. Failing that, it returns the
    /// fullest ephemeral one, so that the others become idle and leave. Ignores the pool. A backfill
    /// leaves no headroom on the `contested` worker, where another namespace would take it.
    pub(super) fn best_worker(
        &self,
        task: &Candidate<'_>,
        contested: Option<WorkerId>,
    ) -> Option<WorkerId> {
        let is_last = task.is_preemptible() && self.is_last_free_match(task);
        let fitting = self.workers.iter().filter(|&(&id, free)| {
            self.has_room(task, id, free)
                && (contested == Some(id) || leaves_headroom(task, free, || is_last))
        });
        let (id, _) = fitting.max_by_key(|&(id, free)| {
            let (slots, load) = (free.slots.of(task.demand), free.load);
            // Ties go to the oldest worker, so that placement is deterministic.
            match *free.holder.is_ephemeral {
                false => (true, slots, Reverse(load), Reverse(id.0)),
                true => (false, load, Reverse(0), Reverse(id.0)),
            }
        })?;
        Some(*id)
    }

    /// Whether [`best_worker`](Self::best_worker) would consider this worker.
    pub(super) fn fits(
        &self,
        task: &Candidate<'_>,
        id: WorkerId,
        contested: Option<WorkerId>,
    ) -> bool {
        self.workers.get(&id).is_some_and(|free| {
            self.has_room(task, id, free)
                && (contested == Some(id)
                    || leaves_headroom(task, free, || self.is_last_free_match(task)))
        })
    }

    fn has_room(&self, task: &Candidate<'_>, id: WorkerId, free: &FreeWorker<'_>) -> bool {
        let worker = (id, free.holder);
        free.slots.of(task.demand) > 0
            && task.demand.resources.fit_in(free.resources)
            && self.cluster.state.can_select(task.demand)
            && self.cluster.suits(task, worker, free.scope)
            && self.reserved.needed(self.cluster.state, task, worker).fit_in(free.resources)
    }

    /// Whether a free worker might take the next task of the line, although not this one: it is
    /// ephemeral.
    pub(super) fn suits_others_in_line(&self, task: &Candidate<'_>) -> bool {
        self.workers.values().any(|free| {
            let has_room = || {
                free.slots.of(task.demand) > 0
                    && task.demand.resources.fit_in(free.resources)
                    && free.holder.matches(task.demand)
            };
            free.scope.includes(&task.share.namespace)
                && !self.cluster.tolerates(task, free.holder)
                && has_room()
        })
    }

    /// Whether several workers match a task but at most one of them has free capacity.
    fn is_last_free_match(&self, task: &Candidate<'_>) -> bool {
        let (state, demand) = (self.cluster.state, task.demand);
        let suits = |holder: &Worker, resources, scope: WorkerScope<'_>| {
            holder.matches(demand)
                && demand.resources.fit_in(resources)
                && scope.includes(&task.share.namespace)
                && self.cluster.tolerates(task, holder)
        };
        let free = self.workers.values().filter(|it| it.slots.of(demand) > 0);
        let live = state.workers().values();
        let live = live.filter(|holder| holder.is_live() && holder.is_eligible());
        free.filter(|it| suits(it.holder, it.resources, it.scope)).take(2).count() < 2
            && live.filter(|it| suits(it, it.resources, state.scope_of(it))).take(2).count() > 1
    }

    /// Whether the task's pool, if it has one, has enough free slots.
    pub(super) fn pool_has_room(&self, task: &Candidate<'_>) -> bool {
        task.demand.pool.as_ref().is_none_or(|share| {
            self.pools.get(&share.name).is_some_and(|free| self.pool_need(task, share) <= *free)
        })
    }

    /// Withholds the pool slots that a task needs from later tasks, unless the pool is too small.
    pub(super) fn withhold_pool(&mut self, task: &Candidate<'_>) {
        let Some(share) = &task.demand.pool else { return };
        if share.slots <= self.pool_size(share) {
            self.take_pool(&share.name, self.pool_need(task, share));
        }
    }

    fn pool_need(&self, task: &Candidate<'_>, share: &PoolShare) -> u32 {
        // A task that needs the whole pool cannot leave a spare slot.
        let spares = task.is_preemptible() && share.slots < self.pool_size(share);
        share.slots.saturating_add(spares.into())
    }

    fn pool_size(&self, share: &PoolShare) -> u32 {
        self.cluster.state.pools().get(&share.name).map_or(0, |pool| pool.slots)
    }

    pub(super) fn take_pool(&mut self, name: &Name, slots: u32) {
        if let Some(free) = self.pools.get_mut(name) {
            *free = free.saturating_sub(slots);
        }
    }

    /// Adds an imagined worker when the last one gets its first task. More empty ones would only
    /// slow down the pass.
    fn imagine_next(&mut self, taken: WorkerId) {
        if let Some(imagined) = self.cluster.imagined
            && taken.0.checked_sub(IMAGINED.0).is_some_and(|at| at + 1 < imagined.count)
            && let Some(&empty) = self.workers.get(&taken).filter(|free| free.load == 0)
        {
            self.workers.insert(WorkerId(taken.0 + 1), empty);
        }
    }

    pub(super) fn take_worker(&mut self, worker: WorkerId, demand: &Requirements) {
        self.reserved.take(worker, demand.resources);
        self.imagine_next(worker);
        if let Some(free) = self.workers.get_mut(&worker) {
            free.load += usize::from(*free.holder.is_ephemeral);
            *free.slots.of_mut(demand) -= 1;
            free.resources = free.resources.minus(demand.resources);
            if free.slots == FreeSlots::default() {
                self.workers.remove(&worker);
            }
        }
    }
}

/// Whether a task leaves the headroom that it must. `is_last` tells if no other worker is free.
fn leaves_headroom(
    task: &Candidate<'_>,
    free: &FreeWorker<'_>,
    is_last: impl Fn() -> bool,
) -> bool {
    if !task.is_preemptible() {
        return true;
    }
    let (demand, holder) = (task.demand, free.holder);
    let is_single = holder.slots_of(demand.slot()) == 1;
    let has_spare = if is_single { !is_last() } else { free.slots.of(demand) > 1 };
    has_spare && leaves_room_for_another(demand.resources, free.resources, holder.resources)
}
