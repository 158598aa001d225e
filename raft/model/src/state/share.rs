//! Each namespace's share of the cluster: its ready queue, the slots that it holds, and its turns.
//!
//! Nothing is counted until a namespace is created or `default` gets a quota.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::format::Feature;
use crate::state::State;
use crate::state::concurrency::RunKey;
use crate::state::ready_queue::{ReadyQueue, is_special};
use crate::types::id::{RunId, TaskId, WorkerId};
use crate::types::job::SlotKind;
use crate::types::namespace::Namespace;
use crate::types::namespace_record::NamespaceRecord;
use crate::types::namespace_record::Quotas;
use crate::types::run::Run;
use crate::types::worker::Worker;
use crate::types::workflow::Resources;

/// The cost of one slot at weight 1. The usual weights divide it exactly.
const STRIDE: u64 = 7_207_200;

/// Stands for `default` while nothing is counted.
static SOLE: LazyLock<[Share; 1]> = LazyLock::new(Default::default);

/// The shares of all namespaces.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Shares {
    /// In the order of `hashes`.
    pub(super) all: Vec<Share>,
    /// The sorted hashes of the names. Every transition looks up a share, and numbers that lie
    /// together are faster to search.
    hashes: Vec<u64>,
    /// The positions of the shares that have ready tasks, so that idle ones cost nothing.
    pub(super) with_ready_tasks: BTreeSet<usize>,
    /// The number of lines in all queues that are [special](is_special).
    pub(super) special_lines: usize,
    /// The latest turns that were taken on each worker.
    pub(super) clocks: BTreeMap<WorkerId, Turns>,
    /// The number of attempts that were counted.
    pub(crate) starts: u64,
    /// The positions of the shares that have `queued_runs`.
    pub(crate) with_queued_runs: BTreeSet<usize>,
}

/// The share of one namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Share {
    pub(crate) namespace: Namespace,
    /// The weight and the quotas are copied from the namespace's record.
    weight: u32,
    pub(crate) quotas: Quotas,
    /// Empty for `default`, whose queue is a field of the state in every format.
    ready: ReadyQueue,
    /// The running attempts, including orphans.
    pub(crate) running: u64,
    /// The slots in use, by [`SlotKind`].
    pub(super) held: [u32; 2],
    pub(super) workers: BTreeMap<WorkerId, WorkerShare>,
    /// The number of attempts on workers, by the resources that they request, if any.
    pub(crate) sizes: BTreeMap<Resources, u32>,
    /// The value of [`Shares::starts`] after the latest start.
    pub(super) last_start: u64,
    /// The runs that count against the quota of live runs, if there is one.
    pub(super) active_runs: BTreeSet<RunId>,
    /// The runs that wait for that quota and are not paused.
    pub(super) queued_runs: BTreeMap<RunKey, RunId>,
}

/// A namespace's share of one worker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct WorkerShare {
    pub(super) held: [u32; 2],
    next: Turns,
}

/// Virtual times on one worker; the lowest goes first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Turns {
    /// For a slot, by [`SlotKind`].
    pub(super) slots: [u64; 2],
    /// For CPU and memory. Only tasks that request them advance it.
    pub(crate) resources: u64,
}

impl Share {
    /// Divides a number of slots by the weight, so that namespaces can be compared.
    pub(crate) fn weighted(&self, slots: u32) -> u64 {
        u64::from(slots) * STRIDE / u64::from(self.weight.max(1))
    }

    pub(crate) fn next_turns(&self, worker: WorkerId) -> Turns {
        self.workers.get(&worker).map(|found| found.next).unwrap_or_default()
    }

    /// Returns how many more attempts the quota allows.
    pub(crate) fn quota_left(&self, running: u64) -> u64 {
        self.quotas.slots.unwrap_or(u64::MAX).saturating_sub(running)
    }

    fn hold(&mut self, worker: WorkerId, slot: SlotKind, size: Resources) -> &mut Turns {
        if size != Resources::default() {
            *self.sizes.entry(size).or_default() += 1;
        }
        let there = self.workers.entry(worker).or_default();
        there.held[slot as usize] += 1;
        self.held[slot as usize] += 1;
        &mut there.next
    }

    pub(crate) fn release(&mut self, worker: WorkerId, slot: SlotKind, size: Resources) {
        if let Some(count @ 2..) = self.sizes.remove(&size) {
            self.sizes.insert(size, count - 1);
        }
        let there = self.workers.get_mut(&worker).map(|there| &mut there.held);
        for held in there.into_iter().chain([&mut self.held]) {
            held[slot as usize] = held[slot as usize].saturating_sub(1);
        }
    }
}

/// Moves a namespace's `next` turn one stride past the clock, so that idle time earns no credit.
pub(super) fn take_turn(clock: &mut u64, next: &mut u64, stride: u64) {
    *clock = (*clock).max(*next);
    *next = clock.saturating_add(stride);
}

impl Shares {
    pub(super) fn position(&self, namespace: &str) -> Option<usize> {
        let hash = xxh3_64(namespace.as_bytes());
        let first = self.hashes.partition_point(|other| *other < hash);
        (first..self.all.len()).find(|&at| self.all[at].namespace.as_str() == namespace)
    }

    pub(crate) fn position_of(&self, run: &Run) -> usize {
        if self.all.len() <= 1 {
            return 0;
        }
        self.position(run.workflow.namespace_str()).unwrap_or_default()
    }

    /// Returns `None` while nothing is counted.
    pub(crate) fn get_mut(&mut self, position: usize) -> Option<&mut Share> {
        self.all.get_mut(position)
    }

    /// Counts a slot as held, and uses up the namespace's turn on that worker.
    pub(crate) fn start(&mut self, at: usize, worker: WorkerId, slot: SlotKind, size: Resources) {
        let Some(share) = self.all.get_mut(at) else { return };
        self.starts = self.starts.saturating_add(1);
        share.last_start = self.starts;
        let (clock, stride) = (self.clocks.entry(worker).or_default(), share.weighted(1));
        let next = share.hold(worker, slot, size);
        take_turn(&mut clock.slots[slot as usize], &mut next.slots[slot as usize], stride);
        if size != Resources::default() {
            take_turn(&mut clock.resources, &mut next.resources, stride);
        }
    }

    pub(crate) fn forget_worker(&mut self, worker: WorkerId) {
        self.clocks.remove(&worker);
        for share in &mut self.all {
            share.workers.remove(&worker);
        }
    }

    /// Keeps the ready queues and the turns, and derives the rest from the state.
    pub(crate) fn rebuilt(mut self, state: &State) -> Self {
        let mut records = state.namespaces();
        if self.all.is_empty()
            && records.all(|(name, it)| name.is_default() && it.quotas == Quotas::default())
        {
            return self;
        }
        let mut old: BTreeMap<_, _> =
            self.all.drain(..).map(|share| (share.namespace.clone(), share)).collect();
        for (namespace, record) in state.namespaces() {
            let Share { ready, mut workers, last_start, .. } =
                old.remove(namespace).unwrap_or_default();
            workers.values_mut().for_each(|there| there.held = [0; 2]);
            self.all.push(Share {
                namespace: namespace.clone(),
                weight: record.weight,
                quotas: record.quotas,
                ready,
                workers,
                last_start,
                ..Share::default()
            });
        }
        let hash = |share: &Share| xxh3_64(share.namespace.as_str().as_bytes());
        self.all.sort_by_cached_key(hash);
        self.hashes = self.all.iter().map(hash).collect();
        let queues = self.all.iter().map(|share| state.queue_of(share));
        let busy = queues.clone().enumerate().filter(|(_, queue)| !queue.is_empty());
        self.with_ready_tasks = busy.map(|(at, _)| at).collect();
        self.special_lines =
            queues.flat_map(ReadyQueue::lines).filter(|it| is_special(it.0)).count();
        for (task, worker) in state.running_attempts() {
            let (Some(run), Ok(spec)) = (state.runs.get(&task.run), state.task_definition(task))
            else {
                continue;
            };
            let Some(at) = self.position(run.workflow.namespace_str()) else { continue };
            let holder = worker.and_then(|id| state.workers.get(&id));
            self.all[at].running += u64::from(holder.is_none_or(|it| !it.waiting.contains(&task)));
            if let Some(worker) = worker {
                self.all[at].hold(worker, spec.demand.slot(), spec.demand.resources);
            }
        }
        self.with_queued_runs.clear();
        state.runs.iter().for_each(|(&id, run)| self.index_run(id, run));
        self
    }
}

/// The namespaces whose tasks a worker may get.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WorkerScope<'s> {
    /// The namespaces for which the worker's credential reserves it. May be empty.
    reserved: Option<&'s BTreeSet<Namespace>>,
    is_revoked: bool,
    is_outdated: bool,
    namespaces: &'s BTreeMap<Namespace, NamespaceRecord>,
}

impl WorkerScope<'_> {
    pub(crate) fn includes(self, namespace: &Namespace) -> bool {
        self.credential_allows(namespace) && (!self.is_outdated || namespace.is_default())
    }

    pub(crate) fn credential_allows(self, namespace: &Namespace) -> bool {
        let is_confined = || self.namespaces.get(namespace).is_some_and(|it| *it.is_confined);
        let reserved = self.reserved.filter(|all| !all.is_empty());
        !self.is_revoked && reserved.map_or_else(|| !is_confined(), |all| all.contains(namespace))
    }
}

impl State {
    /// Returns at least one share. Positions stay valid until a namespace changes.
    pub(crate) fn all_shares(&self) -> &[Share] {
        if self.shares.all.is_empty() { &*SOLE } else { &self.shares.all }
    }

    /// Returns the position of a live run's share.
    pub(crate) fn share_position(&self, run: RunId) -> usize {
        self.runs.get(&run).map_or(0, |found| self.shares.position_of(found))
    }

    pub(crate) fn share_of(&self, run: RunId) -> &Share {
        &self.all_shares()[self.share_position(run)]
    }

    pub(crate) fn queue_of<'s>(&'s self, share: &'s Share) -> &'s ReadyQueue {
        if share.namespace.is_default() { &self.ready } else { &share.ready }
    }

    /// Returns the positions of the shares that have ready tasks, in order.
    pub(crate) fn busy_positions(&self) -> impl Iterator<Item = usize> {
        let sole = (self.shares.all.is_empty() && !self.ready.is_empty()).then_some(0);
        self.shares.with_ready_tasks.iter().copied().chain(sole)
    }

    /// Returns the shares that have ready tasks.
    pub(crate) fn busy_shares(&self) -> impl Iterator<Item = &Share> {
        self.busy_positions().map(|at| &self.all_shares()[at])
    }

    /// Returns the ready queues that are not empty.
    pub(super) fn queues(&self) -> impl Iterator<Item = &ReadyQueue> {
        self.busy_shares().map(|share| self.queue_of(share))
    }

    pub(super) fn queue_mut(&mut self, at: usize) -> &mut ReadyQueue {
        let share = self.shares.0.get_mut(at).filter(|share| !share.namespace.is_default());
        share.map_or(&mut self.ready, |share| &mut share.ready)
    }

    pub(crate) fn scope_of(&self, worker: &Worker) -> WorkerScope<'_> {
        let name = worker.credential.as_ref();
        let name = name.filter(|_| self.has(Feature::Namespaces));
        let credential = name.and_then(|name| self.worker_credentials.get(name));
        // A newer credential only reuses the name of a revoked one.
        let credential = credential.filter(|it| it.created.index <= worker.registered.index);
        let is_revoked = name.is_some() && credential.is_none();
        let (is_outdated, namespaces) = (*worker.is_outdated, &self.namespaces.0);
        let reserved = credential.map(|it| &*it.namespaces);
        WorkerScope { reserved, is_revoked, is_outdated, namespaces }
    }

    /// Returns the scope of a new worker whose credential names these namespaces.
    pub(crate) fn scope_for<'s>(&'s self, reserved: &'s BTreeSet<Namespace>) -> WorkerScope<'s> {
        let (reserved, namespaces) = (Some(reserved), &self.namespaces.0);
        WorkerScope { reserved, is_revoked: false, is_outdated: false, namespaces }
    }

    /// Whether a worker may get the tasks of a run, as far as the run's namespace is concerned.
    pub(crate) fn serves(&self, worker: &Worker, run: RunId) -> bool {
        let is_open =
            worker.credential.is_none() && !*worker.is_outdated && self.namespaces.is_empty();
        is_open || self.scope_of(worker).includes(&self.share_of(run).namespace)
    }

    /// Returns the running tasks, each with the worker on which it holds a slot.
    pub(super) fn running_attempts(&self) -> BTreeMap<TaskId, Option<WorkerId>> {
        let mut all: BTreeMap<_, _> = self.orphans.iter().map(|&(_, task)| (task, None)).collect();
        for (&id, worker) in &self.workers {
            all.extend(worker.running.iter().map(|&task| (task, Some(id))));
        }
        all
    }

    /// The counts equal those made from scratch, and no run waits for a quota that has room.
    pub(super) fn check_shares(&self) -> Result<(), String> {
        let (expected, found) = (self.shares.0.clone().rebuilt(self), &self.shares.0);
        if expected != *found {
            return Err(format!("the shares should be {expected:?}, not {found:?}"));
        }
        let run = self.next_within_quota();
        run.map_or(Ok(()), |run| Err(format!("run {run} waits although its quota has room")))
    }
}
