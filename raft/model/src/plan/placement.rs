//! Placement: assigns orphaned jobs and then ready tasks to workers.
//!
//! Within a namespace, tasks go by priority and then by waiting time, each to the
//! [best worker](FreeCapacity::best_worker). If other namespaces want that slot too, a [`Contest`] decides.

use std::collections::{BTreeMap, VecDeque};

use super::active_room::ActiveRoom;
use super::candidate::{Candidate, Cluster};
use super::expression::Unrendered;
use super::forecast::Forecast;
use super::free_capacity::FreeCapacity;
use super::heads::{Heads, LINES_MAX};
use super::preemption::is_making_room;
use crate::apply::command::{AssignTask, Command, TakeOverJob};
use crate::format::Since;
use crate::state::State;
use crate::state::contest::{Contender, Contest};
use crate::types::id::{Epoch, FencingToken, TaskId, WorkerId};
use crate::types::job::SlotKind;
use crate::types::task::Rendered;
use crate::types::workflow::Action;

/// The most assignments per pass, so that they fit in one entry with their rendered templates.
pub const ASSIGNMENTS_MAX: usize = 500;

/// The most contests for one assignment. A winner may prefer another worker, which is contested too.
const CONTESTS_MAX: usize = 4;

/// Plans take-overs and assignments.
pub(super) fn assignments<'s>(
    cluster: Cluster<'s>,
    forecast: Option<&'s Forecast<'s>>,
) -> Vec<Command> {
    assignments_up_to(ASSIGNMENTS_MAX, cluster, forecast)
}

pub(super) fn assignments_up_to<'s>(
    limit: usize,
    cluster: Cluster<'s>,
    forecast: Option<&'s Forecast<'s>>,
) -> Vec<Command> {
    let free = FreeCapacity::new(cluster, forecast);
    if free.is_exhausted() && cluster.state.orphans.is_empty() {
        return Vec::new();
    }
    let mut pass = Pass::new(cluster, free, forecast);
    for stage in [Stage::Orphans, Stage::Urgent, Stage::All] {
        pass.contests.clear();
        for at in 0..pass.queues.len() {
            while pass.commands.len() < limit
                && !pass.free.is_exhausted()
                && let Some(choice) = pass.choose(at, stage, None)
            {
                pass.settle(choice);
            }
        }
    }
    pass.commands
}

/// The tasks that may ask for a slot.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// Pauses, priorities and quotas do not matter, because the jobs are running already.
    Orphans,
    /// The ready tasks that are not preemptible.
    Urgent,
    All,
}

/// The remaining tasks of one namespace.
struct Queue<'s> {
    orphans: VecDeque<TaskId>,
    ready: Heads<'s>,
    /// Whether a task that waits for a worker keeps one slot of the quota.
    keeps_slot: bool,
}

/// The next task of the namespace at a position, and the best worker for it.
struct Choice<'s> {
    at: usize,
    task: Candidate<'s>,
    worker: WorkerId,
}

struct Pass<'s> {
    cluster: Cluster<'s>,
    free: FreeCapacity<'s>,
    active: ActiveRoom<'s>,
    /// The namespaces that have work, in the same order as `queues`.
    contenders: Vec<Contender<'s>>,
    queues: Vec<Queue<'s>>,
    contests: BTreeMap<(WorkerId, SlotKind), Contest>,
    is_preempting: bool,
    /// The number of tasks that were passed over while the rest of their line might fit.
    skipped: usize,
    after: Option<(TaskId, FencingToken)>,
    commands: Vec<Command>,
}

impl<'s> Pass<'s> {
    fn new(
        cluster: Cluster<'s>,
        free: FreeCapacity<'s>,
        forecast: Option<&'s Forecast<'s>>,
    ) -> Self {
        let (state, mut commands) = (cluster.state, Vec::new());
        let mut orphans: BTreeMap<usize, VecDeque<TaskId>> = BTreeMap::new();
        for (task, running) in state.due_orphans() {
            if !running.is_pinned() {
                let own = orphans.entry(state.share_position(task.run)).or_default();
                own.extend((own.len() < LINES_MAX).then_some(task));
            } else if commands.len() < ASSIGNMENTS_MAX {
                commands.extend(take_over_pinned(cluster, task, running.worker));
            }
        }
        let reporter = forecast.map(|it| state.share_position(it.report.task.run));
        let mut positions: Vec<_> =
            state.busy_positions().chain(orphans.keys().copied()).chain(reporter).collect();
        positions.sort_unstable();
        positions.dedup();
        let count = positions.len();
        let (mut contenders, mut queues) = (Vec::with_capacity(count), Vec::with_capacity(count));
        for at in positions {
            let share = &state.all_shares()[at];
            let (queue, orphans) = (state.queue_of(share), orphans.remove(&at));
            let forecast = forecast.filter(|_| reporter == Some(at));
            let mut contender = Contender::new(share);
            let ready = match forecast {
                Some(forecast) => {
                    contender.end_attempt(forecast.freed.slot());
                    Heads::new(forecast.ready.lines().chain(queue.lines()))
                }
                None => Heads::new(queue.lines()),
            };
            contenders.push(contender);
            queues.push(Queue { orphans: orphans.unwrap_or_default(), ready, keeps_slot: false });
        }
        Self {
            cluster,
            free,
            active: ActiveRoom::new(state, forecast),
            contenders,
            queues,
            contests: BTreeMap::new(),
            is_preempting: is_making_room(state),
            skipped: 0,
            after: forecast.map(|it| (it.report.task, it.report.token)),
            commands,
        }
    }

    /// Returns the first task of a namespace that can start, and drops the tasks before it.
    fn choose(
        &mut self,
        at: usize,
        stage: Stage,
        contested: Option<WorkerId>,
    ) -> Option<Choice<'s>> {
        let Self { cluster, free, active, .. } = self;
        let (queue, contender) = (&mut self.queues[at], &self.contenders[at]);
        while let Some(&orphan) = queue.orphans.front() {
            if let Some(task) = cluster.orphan(orphan)
                && let Some(worker) = free.best_worker(&task, None)
            {
                return Some(Choice { at, task, worker });
            }
            queue.orphans.pop_front();
        }
        while stage != Stage::Orphans && contender.quota_left() > u64::from(queue.keeps_slot) {
            let task = cluster.ready(contender.share, queue.ready.first()?);
            // Preemptible tasks sort last, so no other task follows them.
            if task.is_preemptible() && (stage == Stage::Urgent || self.is_preempting) {
                break;
            }
            if !active.admits(task.task) {
                free.reserved.pass_on(task.task, queue.ready.advance());
                continue;
            }
            let (best, pool_has_room) =
                (free.best_worker(&task, contested), free.pool_has_room(&task));
            if let Some(worker) = best.filter(|_| pool_has_room) {
                return Some(Choice { at, task, worker });
            }
            if best.is_some() || free.reserved.keeps_place(*cluster, &task) {
                free.withhold_pool(&task);
                queue.keeps_slot |= pool_has_room;
            }
            // Capacity only shrinks during a pass, so the rest of the line does not fit either,
            // unless a worker turns down only this task.
            if self.skipped < LINES_MAX && free.suits_others_in_line(&task) {
                self.skipped += 1;
                queue.ready.advance();
            } else {
                queue.ready.skip_line();
            }
        }
        None
    }

    /// Gives the chosen slot to the namespace that wins it. Always removes a task from a queue.
    fn settle(&mut self, mut choice: Choice<'s>) {
        for _ in 0..CONTESTS_MAX {
            let slot = (choice.worker, choice.task.demand.slot());
            let stage = if choice.task.key.is_none() { Stage::Orphans } else { Stage::All };
            let contested = (!choice.task.is_preemptible()).then_some(choice.worker);
            let winner = self.winner(slot, stage, contested);
            let Some(winner) = winner.filter(|at| *at != choice.at) else { break };
            let Some(better) = self.choose(winner, stage, contested) else { return };
            choice = better;
            if (choice.worker, choice.task.demand.slot()) == slot {
                break;
            }
        }
        self.place(&choice);
    }

    fn winner(
        &mut self,
        (worker, slot): (WorkerId, SlotKind),
        stage: Stage,
        contested: Option<WorkerId>,
    ) -> Option<usize> {
        let Self { cluster, free, contenders, queues, contests, is_preempting, .. } = self;
        if contenders.len() < 2 {
            return None;
        }
        let fits =
            |task: &Candidate<'_>| task.demand.slot() == slot && free.fits(task, worker, contested);
        let wants = |at: usize| {
            let (queue, contender) = (&queues[at], &contenders[at]);
            let found = if stage == Stage::Orphans {
                queue.orphans.iter().filter_map(|&task| cluster.orphan(task)).find(fits)
            } else if contender.quota_left() > u64::from(queue.keeps_slot) {
                queue.ready.iter().map(|head| cluster.ready(contender.share, head)).find(|task| {
                    fits(task)
                        && free.pool_has_room(task)
                        && !(*is_preempting && task.is_preemptible())
                })
            } else {
                None
            };
            found.map(|task| task.demand)
        };
        let new = || Contest::new(cluster.state, contenders, (worker, slot));
        contests.entry((worker, slot)).or_insert_with(new).winner(cluster.state, contenders, &wants)
    }

    fn place(&mut self, choice: &Choice<'s>) {
        let Choice { at, task: Candidate { task, key, demand, share, .. }, worker } = *choice;
        let (queue, contender) = (&mut self.queues[at], &mut self.contenders[at]);
        let state = self.cluster.state;
        // An imagined worker has no registration.
        let epoch = state.workers().get(&worker).map_or(Epoch(0), |it| it.epoch);
        if key.is_none() {
            queue.orphans.pop_front();
            self.free.reserved.pass_on(task, None);
            self.commands.push(Command::TakeOverJob(TakeOverJob { task, worker, epoch }));
        } else {
            self.free.reserved.pass_on(task, queue.ready.advance());
            // Skip a wait task with no sensor left to poll. The next clock advance resolves it.
            if is_wait(state, task) && Unrendered::of(state, task).is_none() {
                return;
            }
            if let Some(pool) = &demand.pool {
                self.free.take_pool(&pool.name, pool.slots);
            }
            contender.running += 1;
            self.active.count(task, 1);
            let (grace, after) = (Since(None), Since(self.after));
            let assign = AssignTask { task, worker, epoch, rendered: None, grace, after };
            self.commands.push(Command::AssignTask(assign));
        }
        self.free.take_worker(worker, demand);
        contender.take_slot(demand.slot());
        contender.last_start = state.shares.starts + self.commands.len() as u64;
        if let Some(contest) = self.contests.get_mut(&(worker, demand.slot())) {
            contest.charge(at, share);
        }
    }
}

/// Returns a job to the worker that it is pinned to, where it still holds a slot.
fn take_over_pinned(cluster: Cluster<'_>, task: TaskId, worker: WorkerId) -> Option<Command> {
    let (orphan, holder) = (cluster.orphan(task)?, cluster.state.workers().get(&worker)?);
    let suits = holder.accepts_pinned_jobs()
        && cluster.connected.contains(&worker)
        && cluster.suits(&orphan, (worker, holder), cluster.state.scope_of(holder));
    suits.then_some(Command::TakeOverJob(TakeOverJob { task, worker, epoch: holder.epoch }))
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
