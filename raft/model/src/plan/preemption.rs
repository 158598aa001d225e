//! Preemption: stops preemptible attempts to free capacity for other tasks.
//!
//! Priority counts only within a namespace. An attempt of another namespace is stopped only if that
//! namespace keeps at least its fair share without it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::candidate::{Candidate, Cluster};
use super::free_capacity::FreeSlots;
use super::heads::Heads;
use super::placement::ASSIGNMENTS_MAX;
use super::reservation::Reservations;
use crate::apply::command::{Command, PreemptTask};
use crate::state::State;
use crate::state::contest::Contender;
use crate::types::id::{Attempt, FencingToken, Name, TaskId, WorkerId};
use crate::types::job::SlotKind;
use crate::types::task::{Outcome, RunningAttempt, StopReason, Task};
use crate::types::worker::Worker;
use crate::types::workflow::{PoolShare, Requirements, Resources};

/// The most attempts preempted per pass. The next pass preempts more if needed.
const PREEMPTIONS_MAX: usize = 100;

/// The most tasks per pass to find capacity for.
const TRIES_MAX: usize = 1_000;

/// How often a task may be preempted while the same other task waits. Freed capacity can change
/// the reservations so that the waiting task still cannot start, and that must not repeat for ever.
const REPEATS_MAX: usize = 3;

/// Whether a preemption is in progress. No preemptible task starts until it completes, because it
/// would take the freed capacity. Attempts that may not stop for a long time do not count.
pub(super) fn is_making_room(state: &State) -> bool {
    let flights =
        state.preemptible.iter().filter_map(|task| state.task(*task).ok()?.running_attempt());
    let mut stopped = flights.filter(|running| running.stop == Some(StopReason::Preempted));
    stopped.any(|running| stops_promptly(state, running))
}

/// Whether the attempt's worker is reachable, and its remote job has no known problem.
fn stops_promptly(state: &State, running: &RunningAttempt) -> bool {
    state.workers().get(&running.worker).is_some_and(Worker::is_live)
        && running.job.as_ref().is_none_or(|job| job.status.is_empty())
}

/// Preempts [preemptible](crate::Run::is_preemptible) attempts for other ready tasks that do not
/// fit after the `planned` commands. Stops as few as possible, newest first, since those lose the
/// least work. Attempts that are already stopping count as free capacity.
pub(super) fn preemptions(cluster: Cluster<'_>, planned: &[Command]) -> Vec<Command> {
    let state = cluster.state;
    if state.preemptible.is_empty() || planned.len() >= ASSIGNMENTS_MAX {
        return Vec::new();
    }
    let planned_tasks: BTreeSet<TaskId> = planned.iter().filter_map(task_of).collect();
    let (mut room, mut stopped) = (None, Vec::new());
    let mut shares: Vec<_> = state.busy_shares().collect();
    shares.sort_by_key(|share| Contender::new(share).next_usage(SlotKind::Local));
    for share in &shares {
        let mut heads = Heads::new(state.queue_of(share).lines());
        let mut tries = TRIES_MAX.div_ceil(shares.len());
        // Preemptible tasks sort last, so the scan can stop at the first one.
        while let Some(head) = heads.first().filter(|(key, _)| !key.is_preemptible())
            && tries > 0
            && stopped.len() < PREEMPTIONS_MAX
        {
            if planned_tasks.contains(&head.0.task) {
                heads.advance();
                continue;
            }
            tries -= 1;
            let room = room.get_or_insert_with(|| CapacityPlan::new(cluster, planned));
            if let Some(more) = room.make(&cluster.ready(share, head)) {
                stopped.extend(more);
                heads.advance();
            } else {
                heads.skip_line();
            }
        }
    }
    let stop = |Victim { task, attempt, .. }| Command::PreemptTask(PreemptTask { task, attempt });
    stopped.into_iter().map(stop).collect()
}

/// Whether a victim is below [`REPEATS_MAX`] since `waiting` became ready.
fn may_stop_again(state: &State, victim: TaskId, waiting: &Candidate<'_>) -> bool {
    let attempts = state.task(victim).map_or(&[][..], |found| &found.attempts).iter().rev();
    let since = waiting.key.map(|key| key.since);
    let recent = attempts.take_while(|past| Some(past.ended.index) > since);
    recent.filter(|past| past.outcome == Outcome::Preempted).count() < REPEATS_MAX
}

/// The task that a command removes from the ready queue.
fn task_of(planned: &Command) -> Option<TaskId> {
    if let Command::AssignTask(assign) = planned {
        Some(assign.task)
    } else if let Command::FailTask(fail) = planned {
        Some(fail.task)
    } else {
        None
    }
}

/// An attempt that can be preempted.
#[derive(Clone, Copy, Debug)]
struct Victim<'s> {
    task: TaskId,
    attempt: Attempt,
    token: FencingToken,
    worker: WorkerId,
    demand: &'s Requirements,
    /// The position of its namespace's share.
    owner: usize,
}

/// Free capacity on one worker, in one pool and in one quota.
#[derive(Clone, Copy, Debug, Default)]
struct Capacity {
    slots: usize,
    resources: Resources,
    /// Slots in the requested pool.
    shares: u32,
    /// The slots of the namespace's quota that preemption frees.
    quota: u64,
}

impl Capacity {
    /// The capacity that preempting `victim` frees for a task of `owner` on `worker`.
    fn of(victim: &Victim<'_>, worker: WorkerId, demand: &Requirements, owner: usize) -> Self {
        let (is_there, pool) = (victim.worker == worker, demand.pool.as_ref());
        let slots = usize::from(is_there && victim.demand.slot() == demand.slot());
        let resources = if is_there { victim.demand.resources } else { Resources::default() };
        let share = victim.demand.pool.as_ref();
        let share = share.filter(|has| pool.is_some_and(|wanted| wanted.name == has.name));
        let quota = u64::from(victim.owner == owner);
        Self { slots, resources, shares: share.map_or(0, |has| has.slots), quota }
    }

    fn plus(self, more: Self) -> Self {
        Self {
            slots: self.slots + more.slots,
            resources: self.resources.plus(more.resources),
            shares: self.shares.saturating_add(more.shares),
            quota: self.quota + more.quota,
        }
    }

    fn minus(self, less: Self) -> Self {
        Self {
            slots: self.slots.saturating_sub(less.slots),
            resources: self.resources.minus(less.resources),
            shares: self.shares.saturating_sub(less.shares),
            quota: self.quota.saturating_sub(less.quota),
        }
    }

    fn covers(self, need: Self) -> bool {
        need.slots <= self.slots
            && need.resources.fit_in(self.resources)
            && need.shares <= self.shares
            && need.quota <= self.quota
    }
}

/// The free capacity after all planned stops and assignments, and the remaining preemption
/// candidates.
struct CapacityPlan<'s> {
    cluster: Cluster<'s>,
    /// The counts of every namespace, by the position of its share.
    owners: Vec<Contender<'s>>,
    /// The namespaces in which a waiting task keeps a slot of the quota.
    keep_slot: BTreeSet<usize>,
    reserved: Reservations<'s>,
    /// Free slots and resources of the eligible workers.
    workers: BTreeMap<WorkerId, (FreeSlots, Resources)>,
    /// Free pool slots. Omits pools that are reserved for a task that needs more slots.
    pools: BTreeMap<&'s Name, u32>,
    /// Candidates by worker, newest first.
    victims: BTreeMap<WorkerId, Vec<Victim<'s>>>,
}

impl<'s> CapacityPlan<'s> {
    fn new(cluster: Cluster<'s>, planned: &[Command]) -> Self {
        let Cluster { state, connected, .. } = cluster;
        let workers = connected.iter().filter_map(|&id| {
            let found = state.workers().get(&id).filter(|found| found.is_eligible())?;
            Some((id, (FreeSlots::new(found), found.resources_free())))
        });
        let pools = state.pools().iter();
        let pools = pools.map(|(name, pool)| (name, pool.slots.saturating_sub(pool.taken)));
        let mut room = Self {
            cluster,
            owners: state.all_shares().iter().map(Contender::new).collect(),
            keep_slot: BTreeSet::new(),
            reserved: Reservations::new(cluster),
            workers: workers.collect(),
            pools: pools.collect(),
            victims: BTreeMap::new(),
        };
        for &task in &state.preemptible {
            let running = state.task(task).ok().and_then(|found| found.running_attempt());
            let (Some(running), Ok(definition)) = (running, state.task_definition(task)) else {
                continue;
            };
            let (attempt, token, worker) = (running.attempt, running.token, running.worker);
            let (demand, owner) = (&definition.demand, state.share_position(task.run));
            let victim = Victim { task, attempt, token, worker, demand, owner };
            if running.stop.is_some() {
                if stops_promptly(state, running) {
                    room.give(&victim);
                }
            } else if connected.contains(&worker) {
                room.victims.entry(worker).or_default().push(victim);
            }
        }
        for victims in room.victims.values_mut() {
            victims.sort_unstable_by_key(|victim| (Reverse(victim.token), victim.task));
        }
        for command in planned {
            if let Command::AssignTask(assign) = command
                && let Ok(definition) = state.task_definition(assign.task)
            {
                room.take(assign.worker, assign.task, &definition.demand).running += 1;
            } else if let Command::TakeOverJob(take) = command
                && state.task(take.task).ok().and_then(Task::job).is_some_and(|job| !job.is_pinned)
                && let Ok(definition) = state.task_definition(take.task)
            {
                // The task has held its pool slots and its quota all along.
                let demand = Requirements { pool: None, ..definition.demand.clone() };
                room.take(take.worker, take.task, &demand);
            }
        }
        room
    }

    /// Reserves capacity for one more task. Returns the attempts to preempt, possibly none, or
    /// `None` if preemption cannot free enough.
    fn make(&mut self, task: &Candidate<'_>) -> Option<Vec<Victim<'s>>> {
        let (state, pool) = (self.cluster.state, task.demand.pool.as_ref());
        let owner = state.share_position(task.task.run);
        let Some((worker, stopped)) = self.best(task, owner, pool) else {
            // If only the pool is short, reserve its free slots for this task, unless the task
            // needs more than the whole pool.
            let size = |share: &PoolShare| state.pools().get(&share.name).map(|pool| pool.slots);
            if let Some(share) = pool.filter(|share| Some(share.slots) <= size(share))
                && self.best(task, owner, None).is_some()
            {
                self.pools.remove(&share.name);
            } else if self.reserved.keeps_place(self.cluster, task) {
                self.keep_slot.insert(owner);
                match pool.filter(|it| self.pools.get(&it.name) < Some(&it.slots)) {
                    Some(short) => {
                        self.pools.remove(&short.name);
                    }
                    None => self.take_pool(task.demand),
                }
            }
            return None;
        };
        for one in &stopped {
            if let Some(victims) = self.victims.get_mut(&one.worker) {
                victims.retain(|victim| victim.task != one.task);
            }
            self.give(one);
        }
        self.take(worker, task.task, task.demand).running += 1;
        Some(stopped)
    }

    /// The worker that needs the fewest preemptions for a task, and the attempts to preempt.
    fn best(
        &self,
        task: &Candidate<'_>,
        owner: usize,
        pool: Option<&PoolShare>,
    ) -> Option<(WorkerId, Vec<Victim<'s>>)> {
        let mut best: Option<(WorkerId, Vec<Victim<'s>>)> = None;
        for found @ (worker, _) in self.cluster.workers() {
            let suits = self.cluster.could_take(task, found);
            let stopped = suits.then(|| self.victims_for(found, task, owner, pool));
            let Some(stopped) = stopped.flatten() else { continue };
            if best.as_ref().is_none_or(|(_, least)| stopped.len() < least.len()) {
                best = Some((worker, stopped));
            }
            if best.as_ref().is_some_and(|(_, least)| least.is_empty()) {
                break;
            }
        }
        best
    }

    /// The attempts to preempt so that a task fits on a worker, in `pool` and in its quota.
    fn victims_for(
        &self,
        (worker, holder): (WorkerId, &Worker),
        task: &Candidate<'_>,
        owner: usize,
        pool: Option<&PoolShare>,
    ) -> Option<Vec<Victim<'s>>> {
        let &(slots, resources) = self.workers.get(&worker)?;
        let (state, demand) = (self.cluster.state, task.demand);
        let shares = match pool {
            Some(share) => *self.pools.get(&share.name)?,
            None => 0,
        };
        let mut space = Capacity { slots: slots.of(demand), resources, shares, quota: 0 };
        let running = self.owners[owner].running + 1 + u64::from(self.keep_slot.contains(&owner));
        let need = Capacity {
            slots: 1,
            resources: self.reserved.needed(state, task, (worker, holder)),
            shares: pool.map_or(0, |share| share.slots),
            quota: running.saturating_sub(task.share.quotas.slots.unwrap_or(u64::MAX)),
        };
        let here = || self.victims.get(&worker).into_iter().flatten();
        let foreign = here().filter(|victim| victim.owner != owner);
        let own = here().filter(|victim| victim.owner == owner);
        // Attempts on any worker can hold slots of the pool or of the quota.
        let looks_further = need.shares > 0 || need.quota > 0;
        let others = self.victims.iter().filter(|(id, _)| looks_further && **id != worker);
        let others = others.flat_map(|(_, victims)| victims);
        let mut stopped = Vec::new();
        for victim in foreign.chain(own).chain(others) {
            if space.covers(need) {
                break;
            }
            let more = Capacity::of(victim, worker, demand, owner);
            let helps = victim.worker == worker
                || more.shares > 0
                || (more.quota > 0 && space.quota < need.quota);
            if helps
                && may_stop_again(state, victim.task, task)
                && (victim.owner == owner || self.is_surplus(victim, &stopped, owner, demand))
            {
                space = space.plus(more);
                stopped.push(*victim);
            }
        }
        if !space.covers(need) {
            return None;
        }
        // Spare the victims that turned out to be unnecessary, oldest first.
        for at in (0..stopped.len()).rev() {
            let without = space.minus(Capacity::of(&stopped[at], worker, demand, owner));
            if without.covers(need) {
                space = without;
                stopped.remove(at);
            }
        }
        Some(stopped)
    }

    /// Whether a victim's namespace, without it and the `stopped` attempts, still holds too much to
    /// win the slot back from `rival`.
    fn is_surplus(
        &self,
        victim: &Victim<'_>,
        stopped: &[Victim<'_>],
        rival: usize,
        demand: &Requirements,
    ) -> bool {
        let mut rest = self.owners[victim.owner];
        for one in stopped.iter().filter(|one| one.owner == victim.owner) {
            rest.end_attempt(one.demand.slot());
        }
        rest.end_attempt(victim.demand.slot());
        victim.demand.slot() == demand.slot()
            && rest.exceeds(self.cluster.state, &self.owners[rival], demand)
    }

    fn give(&mut self, from: &Victim<'_>) {
        self.owners[from.owner].end_attempt(from.demand.slot());
        if let Some((slots, free)) = self.workers.get_mut(&from.worker) {
            *slots.of_mut(from.demand) += 1;
            *free = free.plus(from.demand.resources);
        }
        if let Some(share) = &from.demand.pool
            && let Some(free) = self.pools.get_mut(&share.name)
        {
            *free = free.saturating_add(share.slots);
        }
    }

    /// Returns the counts of the task's namespace.
    fn take(
        &mut self,
        worker: WorkerId,
        task: TaskId,
        demand: &Requirements,
    ) -> &mut Contender<'s> {
        if let Some((slots, free)) = self.workers.get_mut(&worker) {
            *slots.of_mut(demand) = slots.of(demand).saturating_sub(1);
            *free = free.minus(demand.resources);
        }
        self.take_pool(demand);
        self.reserved.pass_on(task, None);
        self.reserved.take(worker, demand.resources);
        let owner = &mut self.owners[self.cluster.state.share_position(task.run)];
        owner.take_slot(demand.slot());
        owner
    }

    fn take_pool(&mut self, demand: &Requirements) {
        if let Some(share) = &demand.pool
            && let Some(free) = self.pools.get_mut(&share.name)
        {
            *free = free.saturating_sub(share.slots);
        }
    }
}
