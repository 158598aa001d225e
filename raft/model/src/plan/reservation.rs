//! Reserves capacity for a task that smaller ones would otherwise overtake for ever.
//!
//! Nothing is stored. Every pass reserves the worker that is closest to fitting the task, and that
//! worker only gets closer. A task that no connected worker could ever take reserves nothing.

use std::collections::BTreeMap;

use super::candidate::{Candidate, Cluster};
use super::heads::Heads;
use crate::state::State;
use crate::state::contest::Contender;
use crate::state::ready_queue::QueueKey;
use crate::state::share::Share;
use crate::types::id::{DurationMs, TaskId, WorkerId};
use crate::types::worker::Worker;
use crate::types::workflow::{Requirements, Resources};

/// The most ready tasks of a namespace that hold reservations, and the most orphans.
const HOLDERS_MAX: usize = 8;

/// A task reserves one more worker after each such time, since a running task may never end.
const WIDEN_EVERY: DurationMs = DurationMs(5 * 60_000);

/// After this time, even a small task keeps its place in its pool and its quota.
const KEEP_PLACE_AFTER: DurationMs = DurationMs(60_000);

/// CPU and memory on one worker that smaller tasks must leave free.
#[derive(Clone, Copy)]
struct Reservation<'s> {
    task: TaskId,
    key: Option<QueueKey>,
    share: &'s Share,
    size: Resources,
    /// The worker's resources once the smaller tasks have ended.
    drained: Resources,
    /// Whether no earlier task of the same namespace competes with this one.
    is_next: bool,
}

impl Reservation<'_> {
    /// Returns the resources that `other` must leave free.
    fn against(
        &self,
        state: &State,
        other: &Candidate<'_>,
        (id, worker): (WorkerId, &Worker),
    ) -> Option<Resources> {
        // A backfill of any size yields, or it would take the room that urgent tasks must leave.
        let is_as_large = self.size.fit_in(other.demand.resources) && !other.is_preemptible();
        if is_as_large || other.key.is_none() {
            return None;
        }
        if self.key.is_none() || self.share.namespace == other.share.namespace {
            // A backfill's task starts only if a second like it would fit.
            let twice = self.size.plus(self.size);
            let spares =
                self.key.is_some_and(QueueKey::is_preemptible) && twice.fit_in(worker.resources);
            return (self.key < other.key).then_some(if spares { twice } else { self.size });
        }
        let [own, theirs] =
            [self.share, other.share].map(|it| (it.next_turns(id).resources, &it.namespace));
        let is_served = || {
            let rival = Contender::new(other.share);
            self.share.sizes.contains_key(&self.size)
                && Contender::new(self.share).exceeds(state, &rival, other.demand)
        };
        (self.is_next && own < theirs && !is_served()).then_some(self.size)
    }
}

/// The reservations of one pass.
#[derive(Default)]
pub(super) struct Reservations<'s> {
    by_worker: BTreeMap<WorkerId, Vec<Reservation<'s>>>,
    /// A cache of the sizes of each worker's running tasks.
    running: BTreeMap<WorkerId, Vec<Resources>>,
}

impl<'s> Reservations<'s> {
    pub(super) fn new(cluster: Cluster<'s>) -> Self {
        let (state, mut all) = (cluster.state, Self::default());
        let Some(smallest) = state.ready_sizes().reduce(least) else { return all };
        let is_large = |demand: &Requirements| !demand.resources.fit_in(smallest);
        let orphans = state.due_orphans().filter(|(_, running)| !running.is_pinned());
        let orphans = orphans.filter_map(|(task, _)| cluster.orphan(task));
        for orphan in orphans.filter(|it| is_large(it.demand)).take(HOLDERS_MAX) {
            all.reserve(cluster, &orphan, &[]);
        }
        for share in state.busy_shares().filter(|it| it.quota_left(it.running) > 0) {
            let queue = state.queue_of(share);
            if !queue.lines().any(|(demand, _)| is_large(demand)) {
                continue;
            }
            let heads = Heads::new(queue.lines().filter(|(demand, _)| state.pool_has_room(demand)));
            let (mut ahead, mut holders) = (Vec::new(), 0);
            let tasks = heads.iter().map(|head| cluster.ready(share, head));
            for task in tasks.filter(|task| can_ever_start(cluster, task)) {
                holders +=
                    usize::from(is_large(task.demand) && all.reserve(cluster, &task, &ahead));
                if holders >= HOLDERS_MAX {
                    break;
                }
                ahead.push(task);
            }
        }
        all
    }

    /// Returns whether the task reserved any worker.
    fn reserve(
        &mut self,
        cluster: Cluster<'s>,
        holder: &Candidate<'s>,
        ahead: &[Candidate<'s>],
    ) -> bool {
        let Candidate { task, key, demand, share, .. } = *holder;
        let (state, size) = (cluster.state, demand.resources);
        let mut workers: Vec<_> =
            cluster.workers().filter(|&worker| cluster.could_take(holder, worker)).collect();
        workers.sort_by_cached_key(|(_, it)| {
            (shortfall(size, it.resources_free()), it.slots_free_of(demand.slot()) == 0)
        });
        let count = usize::try_from(1 + holder.waited(state).0 / WIDEN_EVERY.0);
        let drained = workers.into_iter().map(|worker| (worker, self.drained(state, worker, size)));
        // Elsewhere the task waits for one of at least its own size, whose end frees enough.
        let useful = drained.filter(|(_, drained)| size.fit_in(*drained));
        let chosen: Vec<_> = useful.take(count.unwrap_or(usize::MAX)).collect();
        for &(worker, drained) in &chosen {
            let is_next = !ahead.iter().any(|other| {
                share.quotas.slots.is_some()
                    || other.demand.has_same_pool(demand)
                    || cluster.could_take(other, worker)
            });
            let reservation = Reservation { task, key, share, size, drained, is_next };
            self.by_worker.entry(worker.0).or_default().push(reservation);
        }
        !chosen.is_empty()
    }

    /// Returns a worker's free resources once all tasks below `size` have ended.
    fn drained(
        &mut self,
        state: &State,
        (id, worker): (WorkerId, &Worker),
        size: Resources,
    ) -> Resources {
        let sizes = self.running.entry(id).or_insert_with(|| {
            let specs = worker.running.iter().filter_map(|&task| state.task_definition(task).ok());
            specs.map(|spec| spec.demand.resources).collect()
        });
        let large = sizes.iter().copied().filter(|other| size.fit_in(*other));
        large.fold(worker.resources, Resources::minus)
    }

    /// Returns the resources that must be free for a task to start on a worker.
    pub(super) fn needed(
        &self,
        state: &State,
        task: &Candidate<'_>,
        worker: (WorkerId, &Worker),
    ) -> Resources {
        let own = task.demand.resources;
        let Some(all) = self.by_worker.get(&worker.0) else { return own };
        let mut needed = own;
        for both in all.iter().filter_map(|it| Some(own.plus(it.against(state, task, worker)?))) {
            if own.cpu_millis > 0 {
                needed.cpu_millis = needed.cpu_millis.max(both.cpu_millis);
            }
            if own.memory_bytes > 0 {
                needed.memory_bytes = needed.memory_bytes.max(both.memory_bytes);
            }
        }
        needed
    }

    /// Accounts for a task that starts on a worker.
    pub(super) fn take(&mut self, worker: WorkerId, size: Resources) {
        let Some(all) = self.by_worker.get_mut(&worker) else { return };
        for reservation in all.iter_mut().filter(|it| it.size.fit_in(size)) {
            reservation.drained = reservation.drained.minus(size);
        }
        all.retain(|it| it.size.fit_in(it.drained));
    }

    /// Passes the reservations of a task that has been placed to the `next` one in its line.
    pub(super) fn pass_on(&mut self, task: TaskId, next: Option<QueueKey>) {
        for all in self.by_worker.values_mut() {
            all.retain_mut(|it| {
                if let Some(next) = next.filter(|_| it.task == task) {
                    (it.task, it.key, it.is_next) = (next.task, Some(next), false);
                }
                it.task != task
            });
        }
    }

    /// Whether a task that found no free worker keeps its pool slots and a slot of its quota from
    /// later tasks. Otherwise those slots and a worker might never be free at the same moment.
    pub(super) fn keeps_place(&self, cluster: Cluster<'_>, task: &Candidate<'_>) -> bool {
        let pool = task.demand.pool.as_ref();
        let size = pool.and_then(|it| cluster.state.pools().get(&it.name)).map_or(0, |it| it.slots);
        let slots = pool.map_or(0, |it| it.slots);
        (pool.is_some() || task.share.quotas.slots.is_some())
            && slots <= size
            && (slots > 1
                || task.waited(cluster.state) >= KEEP_PLACE_AFTER
                || self.by_worker.values().flatten().any(|it| it.task == task.task))
            && can_ever_start(cluster, task)
    }
}

fn can_ever_start(cluster: Cluster<'_>, task: &Candidate<'_>) -> bool {
    cluster.workers().any(|worker| cluster.could_take(task, worker))
}

fn least(one: Resources, other: Resources) -> Resources {
    one.minus(one.minus(other))
}

/// Returns the missing part of the scarcer resource, in thousandths.
fn shortfall(size: Resources, free: Resources) -> u128 {
    let missing = size.minus(free);
    let part = |missing: u128, all: u128| (missing * 1_000).div_ceil(all.max(1));
    part(missing.cpu_millis.into(), size.cpu_millis.into())
        .max(part(missing.memory_bytes.into(), size.memory_bytes.into()))
}
