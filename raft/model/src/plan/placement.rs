//! Which ready task goes to which worker.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, btree_set};

use super::expression::Unrendered;
use super::preemption::is_making_room;
use crate::command::AssignTask;
use crate::workflow::{Action, Demand, PoolShare, Resources};
use crate::{Command, Name, Place, Rendered, RunId, State, TaskId, Worker, WorkerId, mutant};

/// Whether a worker runs a release that is new enough for the tasks of a run.
pub(super) type CanRun<'a> = &'a dyn Fn(WorkerId, RunId) -> bool;

/// Assignments decided at once: what fits into one entry with room for their templates.
pub const ASSIGNMENTS_MAX: usize = 500;

/// Lines of the queue looked at for those assignments, one for each demand that tasks have. Beyond
/// it, tasks that no worker fits can hold up others, but a scan never holds up the leader.
const LINES_MAX: usize = 10_000;

/// Assigns ready tasks, the most urgent first, of those the longest waiting, each to the worker
/// with the most free slots of those that suit it. Workers that are not `connected` get nothing:
/// their lease may still run, but they could not be told. Backfills leave a slot free wherever there
/// are several, and of several workers with a single one a whole worker, so that what comes due
/// meanwhile need not wait for the past.
///
/// A task goes only to a worker that `can_run` its run.
pub(super) fn assignments(
    state: &State,
    connected: &BTreeSet<WorkerId>,
    can_run: CanRun<'_>,
) -> Vec<Command> {
    let mut skipped = 0;
    let mut free = Free::new(state, connected);
    let mut commands = Vec::new();
    let makes_room = is_making_room(state);
    let mut heads = if free.workers.is_empty() { Heads::default() } else { Heads::new(state) };
    while let Some((place, demand, line)) = heads.pop() {
        if commands.len() >= ASSIGNMENTS_MAX || free.workers.is_empty() {
            break;
        }
        let task = place.task;
        let gives_way = state.runs().get(&task.run).is_some_and(|run| run.gives_way());
        if gives_way && makes_room {
            break;
        }
        let spared = u32::from(gives_way);
        // Room only shrinks: where there is none for the first of a line, there is none for it. And
        // behind the least urgent that there are come no others.
        let picked = free.pick(state, demand, spared, &|worker| can_run(worker, task.run));
        let Some((worker, holder)) = picked else {
            // The next task of the line may be one that the older workers can run.
            let has_older = free.workers.keys().any(|&worker| !can_run(worker, task.run));
            if has_older && skipped < LINES_MAX {
                skipped += 1;
                heads.go_on(demand, line);
            }
            continue;
        };
        // The clock says in a moment that there is nothing to look for any more.
        if !is_wait(state, task) || Unrendered::of(state, task).is_some() {
            free.take(worker, demand);
            let epoch = holder.epoch();
            commands.push(Command::AssignTask(AssignTask { task, worker, epoch, rendered: None }));
        }
        heads.go_on(demand, line);
    }
    commands
}

/// The ready tasks, the most urgent first, of those the longest waiting: of each line the first, and
/// the next once that has gone on.
#[derive(Default)]
pub(super) struct Heads<'s>(BTreeMap<Place, (&'s Demand, Line<'s>)>);

type Line<'s> = btree_set::Iter<'s, Place>;

impl<'s> Heads<'s> {
    pub(super) fn new(state: &'s State) -> Self {
        let mut heads = Self::default();
        state.ready.lines().take(LINES_MAX).for_each(|(of, line)| heads.go_on(of, line.iter()));
        heads
    }

    /// The most urgent, and the line behind it.
    pub(super) fn pop(&mut self) -> Option<(Place, &'s Demand, Line<'s>)> {
        self.0.pop_first().map(|(place, (demand, line))| (place, demand, line))
    }

    /// Lets the next of a line have its turn.
    pub(super) fn go_on(&mut self, demand: &'s Demand, mut line: Line<'s>) {
        if let Some(next) = line.next() {
            self.0.insert(*next, (demand, line));
        }
    }
}

fn is_wait(state: &State, task: TaskId) -> bool {
    state.task_definition(task).is_ok_and(|said| matches!(said.action, Action::Wait(_)))
}

pub(super) fn bytes(rendered: &Rendered) -> u64 {
    let env = rendered.env.iter().map(|(name, value)| name.len() + value.len());
    (rendered.params.as_str().len() + env.sum::<usize>()) as u64
}

/// Whether a task leaves room for one like it, on a worker that has room for two.
fn leaves_as_much(wanted: Resources, free: Resources, all: Resources) -> bool {
    wanted.fit_in(free.minus(wanted)) || !wanted.fit_in(all.minus(wanted))
}

/// Orders workers that are equal otherwise: the oldest first, the same every time.
fn in_order(id: WorkerId) -> u64 {
    if mutant::is("M13") {
        return std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), id);
    }
    id.0
}

/// What is left to give out.
struct Free<'s> {
    /// Slots and resources. Only workers that have a slot.
    workers: BTreeMap<WorkerId, (usize, Resources)>,
    /// Slots of pools.
    pools: BTreeMap<&'s Name, u32>,
}

impl<'s> Free<'s> {
    fn new(state: &'s State, connected: &BTreeSet<WorkerId>) -> Self {
        let room = |&id: &WorkerId| {
            let worker = state.workers().get(&id)?;
            Some((id, (worker.slots_free(), worker.resources_free())))
        };
        let workers = connected.iter().filter_map(room).filter(|(_, (slots, _))| *slots > 0);
        let pools = state.pools().iter();
        let pools = pools.map(|(name, pool)| (name, pool.slots.saturating_sub(pool.taken)));
        Self { workers: workers.collect(), pools: pools.collect() }
    }

    /// The worker that suits a demand best, if there is room for it and `spared` slots besides
    /// wherever there are several.
    fn pick<'a>(
        &mut self,
        state: &'a State,
        demand: &Demand,
        spared: u32,
        can_run: &dyn Fn(WorkerId) -> bool,
    ) -> Option<(WorkerId, &'a Worker)> {
        let spares_single = spared > 0 && self.is_last_to_suit(state, demand);
        let holders = self.workers.iter().filter_map(|(&id, &(slots, resources))| {
            state.workers().get(&id).map(|holder| (slots, resources, id, holder))
        });
        // Of equals the one with the least load, then the oldest: the order is the same every
        // time.
        let (_, _, id, holder) = holders
            .filter(|(slots, free, id, holder)| {
                let is_spared = match holder.slots {
                    1 => spares_single,
                    _ => *slots <= spared as usize,
                };
                holder.has_labels(&demand.labels)
                    && demand.resources.fit_in(*free)
                    && !is_spared
                    && can_run(*id)
                    && (spared == 0 || leaves_as_much(demand.resources, *free, holder.resources))
            })
            .max_by_key(|&(slots, _, id, holder)| {
                (slots, Reverse(holder.running.len()), Reverse(in_order(id)))
            })?;
        let has_room = |share| self.has_room_for(state, share, spared);
        let has_share = demand.pool.as_ref().is_none_or(has_room);
        has_share.then_some((id, holder))
    }

    /// Whether of several workers with what a demand asks for only one has a slot left.
    fn is_last_to_suit(&self, state: &State, demand: &Demand) -> bool {
        let suits = |holder: &Worker, resources| {
            holder.has_labels(&demand.labels) && demand.resources.fit_in(resources)
        };
        let is_free = |(id, (_, resources)): (&WorkerId, &(usize, Resources))| {
            state.workers().get(id).is_some_and(|holder| suits(holder, *resources))
        };
        let live = state.workers().values();
        let live = live.filter(|holder| holder.is_live() && holder.is_eligible());
        self.workers.iter().filter(|&one| is_free(one)).take(2).count() < 2
            && live.filter(|holder| suits(holder, holder.resources)).take(2).count() > 1
    }

    /// Whether there are slots of a pool for its next task. If there are too few, none of them is
    /// given to the tasks behind it: else one that takes several might never have its turn.
    fn has_room_for(&mut self, state: &State, share: &PoolShare, spared: u32) -> bool {
        let size = state.pools().get(&share.name).map_or(0, |pool| pool.slots);
        let Some(free) = self.pools.get_mut(&share.name) else { return false };
        // One that takes the whole pool could spare nothing.
        let spared = if share.slots < size { spared } else { 0 };
        let has_room = share.slots.saturating_add(spared) <= *free;
        // But not for one that will never have it as things are.
        if !has_room && share.slots <= size {
            *free = 0;
        }
        has_room
    }

    fn take(&mut self, worker: WorkerId, demand: &Demand) {
        if let Some((slots, resources)) = self.workers.get_mut(&worker) {
            *slots -= 1;
            *resources = resources.minus(demand.resources);
            if *slots == 0 {
                self.workers.remove(&worker);
            }
        }
        if let Some(PoolShare { name, slots }) = &demand.pool
            && let Some(free) = self.pools.get_mut(name)
        {
            *free = free.saturating_sub(*slots);
        }
    }
}
