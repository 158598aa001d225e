//! Placement: assigns ready tasks to workers.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, btree_set};

use super::expression::Unrendered;
use super::forecast::Forecast;
use super::preemption::is_making_room;
use crate::apply::command::{AssignTask, Command, TakeOverJob};
use crate::format::Since;
use crate::state::State;
use crate::state::ready_queue::QueueKey;
use crate::types::id::{Name, RunId, TaskId, WorkerId};
use crate::types::job::SlotKind;
use crate::types::task::Rendered;
use crate::types::worker::Worker;
use crate::types::workflow::{Action, PoolShare, Requirements, Resources};

/// Whether a worker runs a release that is new enough for the tasks of a run.
pub(super) type CanRun<'a> = &'a dyn Fn(WorkerId, RunId) -> bool;

/// The most assignments per pass, so that they fit in one entry with their rendered templates.
pub const ASSIGNMENTS_MAX: usize = 500;

/// The most ready queues scanned per pass. There is one queue per distinct set of requirements.
/// Beyond this limit, unplaceable tasks can block others, but the scan cannot stall the leader.
const LINES_MAX: usize = 10_000;

/// Assigns ready tasks by priority, then by waiting time. Each goes to the suitable worker with the
/// most free slots. Workers that are not `connected` get nothing: their lease may be valid, but
/// they cannot be notified.
///
/// Backfills leave headroom for runs that become due: one slot on each multi-slot worker, and one
/// whole worker among several single-slot workers.
///
/// A task goes only to a worker that `can_run` its run. Orphaned jobs come first.
pub(super) fn assignments(
    state: &State,
    connected: &BTreeSet<WorkerId>,
    can_run: CanRun<'_>,
    forecast: Option<&Forecast<'_>>,
) -> Vec<Command> {
    let mut skipped = 0;
    let mut free = FreeCapacity::new(state, connected);
    if let Some(forecast) = forecast {
        free.give_back(connected, forecast);
    }
    let mut commands = take_overs(state, connected, can_run, &mut free);
    let is_preempting = is_making_room(state);
    let mut heads = if free.workers.is_empty() { Heads::default() } else { Heads::new(state) };
    for (demand, line) in forecast.iter().flat_map(|forecast| forecast.ready.lines()) {
        heads.advance(demand, line.iter());
    }
    while let Some((place, demand, line)) = heads.pop() {
        if commands.len() >= ASSIGNMENTS_MAX || free.workers.is_empty() {
            break;
        }
        let task = place.task;
        let is_preemptible = state.runs().get(&task.run).is_some_and(|run| run.is_preemptible());
        if is_preemptible && is_preempting {
            break;
        }
        let spared = u32::from(is_preemptible);
        let able = connected.iter().copied().filter(|&worker| can_run(worker, task.run));
        let avoided = state.avoided_workers(task, able);
        let suits = |worker| can_run(worker, task.run) && !avoided.contains(&worker);
        // Capacity only shrinks during a pass, so if the head of a queue does not fit, the rest
        // does not either. Preemptible tasks sort last, so no other task follows them.
        let picked = free.pick(state, demand, spared, &suits);
        let Some((worker, holder)) = picked else {
            // The next task in the queue may be one that the older workers can run.
            let has_older = free.workers.keys().any(|&worker| !can_run(worker, task.run));
            if has_older && skipped < LINES_MAX {
                skipped += 1;
                heads.advance(demand, line);
            }
            continue;
        };
        // Skip a wait task with no sensor left to poll. The next clock advance resolves it.
        if !is_wait(state, task) || Unrendered::of(state, task).is_some() {
            free.take(worker, demand);
            let epoch = holder.epoch();
            commands.push(Command::AssignTask(AssignTask {
                task,
                worker,
                epoch,
                rendered: None,
                grace: Default::default(),
                after: Since(forecast.map(|it| (it.report.task, it.report.token))),
            }));
        }
        heads.advance(demand, line);
    }
    commands
}

/// Finds workers for the orphaned jobs. Pauses and priorities do not matter, because the jobs are
/// running already.
fn take_overs(
    state: &State,
    connected: &BTreeSet<WorkerId>,
    can_run: CanRun<'_>,
    free: &mut FreeCapacity<'_>,
) -> Vec<Command> {
    let placed = state.due_orphans().take(LINES_MAX).filter_map(|(task, running)| {
        let demand = &state.task_definition(task).ok()?.demand;
        let can_run = |worker| can_run(worker, task.run);
        let (worker, holder) = if running.is_pinned() {
            let (worker, holder) = (running.worker, state.workers().get(&running.worker)?);
            let suits = holder.accepts_pinned_jobs() && holder.matches(demand) && can_run(worker);
            (suits && connected.contains(&worker)).then_some((worker, holder))?
        } else {
            let (worker, holder) = free.best_worker(state, demand, 0, &can_run)?;
            free.take_worker(worker, demand);
            (worker, holder)
        };
        Some(Command::TakeOverJob(TakeOverJob { task, worker, epoch: holder.epoch() }))
    });
    placed.take(ASSIGNMENTS_MAX).collect()
}

/// Merges the ready queues by priority, then by waiting time. Holds the head of each queue; a queue
/// advances only through `go_on`.
#[derive(Default)]
pub(super) struct Heads<'s>(BTreeMap<QueueKey, (&'s Requirements, Line<'s>)>);

type Line<'s> = btree_set::Iter<'s, QueueKey>;

impl<'s> Heads<'s> {
    pub(super) fn new(state: &'s State) -> Self {
        let mut heads = Self::default();
        state.ready.lines().take(LINES_MAX).for_each(|(of, line)| heads.advance(of, line.iter()));
        heads
    }

    /// Removes the first task and returns it with the rest of its queue.
    pub(super) fn pop(&mut self) -> Option<(QueueKey, &'s Requirements, Line<'s>)> {
        self.0.pop_first().map(|(place, (demand, line))| (place, demand, line))
    }

    /// Adds the next task of a queue to the merge.
    pub(super) fn advance(&mut self, demand: &'s Requirements, mut line: Line<'s>) {
        if let Some(next) = line.next() {
            self.0.insert(*next, (demand, line));
        }
    }
}

fn is_wait(state: &State, task: TaskId) -> bool {
    state.task_definition(task).is_ok_and(|definition| matches!(definition.action, Action::Wait(_)))
}

pub(super) fn bytes(rendered: &Rendered) -> u64 {
    let env = rendered.env.iter().map(|(name, value)| name.len() + value.len());
    let setup = rendered.setup.as_deref().map_or(0, str::len);
    let connections = rendered.connections.as_ref().map_or(0, |all| all.bytes());
    (rendered.params.as_str().len() + env.sum::<usize>() + setup + connections) as u64
}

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

/// The capacity that is still unassigned in this pass.
struct FreeCapacity<'s> {
    /// Free slots and resources of the workers that have a free slot.
    workers: BTreeMap<WorkerId, (FreeSlots, Resources)>,
    /// Free pool slots.
    pools: BTreeMap<&'s Name, u32>,
    /// The worker that has one attempt less than the state says.
    reporter: Option<WorkerId>,
}

impl<'s> FreeCapacity<'s> {
    fn new(state: &'s State, connected: &BTreeSet<WorkerId>) -> Self {
        let room = |&id: &WorkerId| {
            let worker = state.workers().get(&id)?;
            Some((id, (FreeSlots::new(worker), worker.resources_free())))
        };
        let workers = connected
            .iter()
            .filter_map(room)
            .filter(|(_, (slots, _))| *slots != FreeSlots::default());
        let pools = state.pools().iter();
        let pools = pools.map(|(name, pool)| (name, pool.slots.saturating_sub(pool.taken)));
        Self { workers: workers.collect(), pools: pools.collect(), reporter: None }
    }

    /// Adds the capacity of the reported attempt.
    fn give_back(&mut self, connected: &BTreeSet<WorkerId>, forecast: &Forecast<'_>) {
        let Forecast { state, report, freed, .. } = forecast;
        self.reporter = Some(report.worker);
        if let Some(holder) = state.workers().get(&report.worker)
            && holder.is_live()
            && holder.is_eligible()
            && connected.contains(&report.worker)
        {
            let mut slots = FreeSlots::new(holder);
            *slots.of_mut(freed) += 1;
            let resources = holder.resources.minus(holder.taken.minus(freed.resources));
            self.workers.insert(report.worker, (slots, resources));
        }
        if let Some(PoolShare { name, slots }) = &freed.pool
            && let Some((pool, free)) = state.pools().get(name).zip(self.pools.get_mut(name))
        {
            *free = pool.slots.saturating_sub(pool.taken.saturating_sub(*slots));
        }
    }

    /// The best worker for `demand`, keeping `spared` slots free on multi-slot workers and in the
    /// pool.
    fn pick<'a>(
        &mut self,
        state: &'a State,
        demand: &Requirements,
        spared: u32,
        can_run: &dyn Fn(WorkerId) -> bool,
    ) -> Option<(WorkerId, &'a Worker)> {
        let best = self.best_worker(state, demand, spared, can_run)?;
        let has_room = |share| self.has_room_for(state, share, spared);
        demand.pool.as_ref().is_none_or(has_room).then_some(best)
    }

    /// Like `pick`, but ignores the pool.
    fn best_worker<'a>(
        &self,
        state: &'a State,
        demand: &Requirements,
        spared: u32,
        can_run: &dyn Fn(WorkerId) -> bool,
    ) -> Option<(WorkerId, &'a Worker)> {
        let spares_single = spared > 0 && self.is_last_free_match(state, demand);
        let holders = self.workers.iter().filter_map(|(&id, &(slots, resources))| {
            state.workers().get(&id).map(|holder| (slots.of(demand), resources, id, holder))
        });
        // Break ties by lowest load, then by age, so that the choice is deterministic.
        let (_, _, id, holder) = holders
            .filter(|(slots, free, id, holder)| {
                let is_spared = match holder.slots_of(demand.slot()) {
                    1 => spares_single,
                    _ => *slots <= spared as usize,
                };
                *slots > 0
                    && holder.matches(demand)
                    && demand.resources.fit_in(*free)
                    && !is_spared
                    && can_run(*id)
                    && (spared == 0
                        || leaves_room_for_another(demand.resources, *free, holder.resources))
            })
            .max_by_key(|&(slots, _, id, holder)| {
                let load = holder.running.len() - usize::from(self.reporter == Some(id));
                // Ties go to the oldest worker, so that placement is deterministic.
                (slots, Reverse(load), Reverse(id.0))
            })?;
        Some((id, holder))
    }

    /// Whether several workers match `demand` but at most one of them has free capacity.
    fn is_last_free_match(&self, state: &State, demand: &Requirements) -> bool {
        let suits = |holder: &Worker, resources| {
            holder.matches(demand) && demand.resources.fit_in(resources)
        };
        let is_free = |(id, (slots, resources)): (&WorkerId, &(FreeSlots, Resources))| {
            slots.of(demand) > 0
                && state.workers().get(id).is_some_and(|holder| suits(holder, *resources))
        };
        let live = state.workers().values();
        let live = live.filter(|holder| holder.is_live() && holder.is_eligible());
        self.workers.iter().filter(|&one| is_free(one)).take(2).count() < 2
            && live.filter(|holder| suits(holder, holder.resources)).take(2).count() > 1
    }

    /// Whether the pool has enough slots for its next task. If not, its free slots are withheld
    /// from later tasks, so that a task that needs several slots does not starve.
    fn has_room_for(&mut self, state: &State, share: &PoolShare, spared: u32) -> bool {
        let size = state.pools().get(&share.name).map_or(0, |pool| pool.slots);
        let Some(free) = self.pools.get_mut(&share.name) else { return false };
        // A task that needs the whole pool cannot leave a spare slot.
        let spared = if share.slots < size { spared } else { 0 };
        let has_room = share.slots.saturating_add(spared) <= *free;
        // Do not reserve slots for a task that is larger than the pool.
        if !has_room && share.slots <= size {
            *free = 0;
        }
        has_room
    }

    fn take_worker(&mut self, worker: WorkerId, demand: &Requirements) {
        if let Some((slots, resources)) = self.workers.get_mut(&worker) {
            *slots.of_mut(demand) -= 1;
            *resources = resources.minus(demand.resources);
            if *slots == FreeSlots::default() {
                self.workers.remove(&worker);
            }
        }
    }

    fn take(&mut self, worker: WorkerId, demand: &Requirements) {
        self.take_worker(worker, demand);
        if let Some(PoolShare { name, slots }) = &demand.pool
            && let Some(free) = self.pools.get_mut(name)
        {
            *free = free.saturating_sub(*slots);
        }
    }
}
