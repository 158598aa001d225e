//! Invariants that hold after every entry. Checked by every test and by the simulation.

mod attempts;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use self::attempts::{check_attempts, has_unknown_result};
use crate::state::concurrency::check_groups;
use crate::state::trigger_rule::{self, Readiness};
use crate::state::{State, task_rules};
use crate::types::alert_outbox::NotificationBatch;
use crate::types::id::{Attempt, LogIndex, Name, RunId, TaskId, UnixMs};
use crate::types::job::SlotKind;
use crate::types::run::{Run, RunStatus};
use crate::types::schedule::ScheduleId;
use crate::types::task::{RunningAttempt, Task, TaskStatus, UpstreamCounts};
use crate::types::timer::Timer;
use crate::types::token::TOKENS_MAX;
use crate::types::workflow::validate::SCHEDULES_MAX;
use crate::types::workflow::{DefinitionId, Hook, PoolShare, Resources};

impl State {
    /// Checks every invariant. The cost grows with the size of the state.
    ///
    /// # Errors
    ///
    /// Describes the first violated invariant.
    pub fn check(&self) -> Result<(), String> {
        self.check_definitions()?;
        self.check_bundles()?;
        self.check_removed_schedules()?;
        self.check_queue()?;
        self.check_workers()?;
        self.check_jobs()?;
        self.check_pools()?;
        self.check_active_limits()?;
        self.check_shares()?;
        self.check_timers()?;
        check_groups(self)?;
        self.check_writers()?;
        self.check_turns()?;
        self.check_gates()?;
        self.check_schedules()?;
        self.check_backfills()?;
        self.check_secrets()?;
        self.check_outboxes()?;
        self.check_tokens()?;
        self.check_accounts()?;
        self.check_ownership()?;
        self.check_runs_of()?;
        self.runs.check()?;
        self.check_triggers()?;
        self.check_watchlist()?;
        self.check_renames()?;
        self.check_asset_queues()?;
        for (&id, run) in self.runs.iter() {
            self.check_run(id, run)?;
        }
        Ok(())
    }

    /// A definition is kept exactly as long as a whole version, a live run or a backfill uses it.
    fn check_definitions(&self) -> Result<(), String> {
        let by_versions = self.workflows.keys().flat_map(|name| self.whole_versions(name));
        let by_runs = self.runs.values().map(|run| run.definition);
        let mut uses: BTreeMap<DefinitionId, u64> = BTreeMap::new();
        let by_backfills = self.backfills.values().filter_map(|it| *it.definition);
        for id in by_versions.chain(by_runs).chain(by_backfills) {
            *uses.entry(id).or_default() += 1;
        }
        let counted: BTreeMap<_, _> =
            self.stored_definitions().iter().map(|(&id, stored)| (id, stored.uses)).collect();
        ensure(uses == counted, || {
            format!("definition use counts are {counted:?}, expected {uses:?}")
        })
    }

    /// The bundle of every stored definition is listed, and marked as used.
    fn check_bundles(&self) -> Result<(), String> {
        self.bundles_in_use().iter().try_for_each(|id| {
            let is_used = self.bundles.get(id).is_some_and(|found| found.last_used.is_some());
            ensure(is_used, || format!("bundle {id} is in use, but not listed as used"))
        })
    }

    /// Removed schedules belong to a stored workflow, and no name is defined or remembered twice.
    fn check_removed_schedules(&self) -> Result<(), String> {
        self.removed_schedules.iter().try_for_each(|(workflow, removed)| {
            let found = self.workflows.get(workflow);
            let mut names: BTreeSet<_> = found.iter().flat_map(|w| w.schedules.keys()).collect();
            let is_valid = found.is_some()
                && (1..=SCHEDULES_MAX).contains(&removed.len())
                && removed.iter().all(|one| names.insert(&one.name));
            ensure(is_valid, || format!("the removed schedules of {workflow} are {removed:?}"))
        })
    }

    /// The queues hold only the ready and deciding tasks of active runs, and tasks whose child run
    /// has outputs to evaluate.
    fn check_queue(&self) -> Result<(), String> {
        let ready = self.ready_keys().into_iter().map(|place| (place.since, place.task));
        let deciding = self.deciding.iter().copied().collect();
        let queues: [(Vec<(LogIndex, TaskId)>, TaskStatus); 2] =
            [(ready.collect(), TaskStatus::Ready), (deciding, TaskStatus::Deciding)];
        for (queue, status) in queues {
            for (index, id) in queue {
                let belongs = self.task(id).is_ok_and(|task| {
                    let has_status = task.status == status || has_pending_outputs(task);
                    has_status && task.ready.is_some_and(|r| r.index == index)
                });
                ensure(belongs, || format!("{id} is in a queue at {index} but not {status}"))?;
                let is_active = self.runs.get(&id.run).is_some_and(|run| run.can_start_tasks())
                    || self.task(id).is_ok_and(has_pending_outputs);
                ensure(is_active, || format!("{id} is in a queue but its run is not active"))?;
            }
        }
        Ok(())
    }

    /// A worker runs only attempts of its current epoch, and only with a lease. Attempts that
    /// continue without a leader may be from an earlier epoch, and may exceed the capacity of a
    /// worker that came back smaller. So may those whose job is pinned to the worker.
    fn check_workers(&self) -> Result<(), String> {
        for (&id, worker) in &self.workers {
            let mut has_older = false;
            for &task in &worker.running {
                let running = self.task(task).ok().and_then(Task::running_attempt);
                let epoch =
                    running.filter(|running| running.worker == id).map(|running| running.epoch);
                let is_present = worker.is_live() && epoch == Some(worker.epoch);
                let is_known = epoch.is_some_and(|epoch| epoch <= worker.epoch);
                let is_pinned = running.is_some_and(RunningAttempt::is_pinned);
                let is_valid = if running.is_some_and(RunningAttempt::is_orphaned) {
                    is_known && is_pinned
                } else {
                    is_present || is_known && self.outlives_lease(task)
                };
                ensure(is_valid, || format!("{id} lists {task} without a valid attempt"))?;
                has_older |= epoch != Some(worker.epoch) || is_pinned;
            }
            let flows = worker.running.iter().filter_map(|&it| Some((it, self.task(it).ok()?)));
            let waits = |(_, task): &(TaskId, &Task)| {
                let mut open = task.journal.iter().flat_map(|it| it.open_steps());
                open.any(|call| call.attempt == task.attempts_begun)
            };
            let waiting: BTreeSet<_> = flows.clone().filter(waits).map(|(it, _)| it).collect();
            ensure(waiting == *worker.waiting, || format!("on {id}, {waiting:?} wait for steps"))?;
            // A flow goes on after its step, even if its slot has been given away.
            has_older |= flows.flat_map(|(_, task)| task.calls()).any(|call| call.step.is_some());
            let full = worker.slots_taken_of(SlotKind::Local) > worker.slots as usize;
            ensure(!full || has_older, || format!("{id} runs more tasks than it has slots"))?;
            let demands = worker.running.iter().filter_map(|&id| self.task_definition(id).ok());
            let remote = demands.clone().filter(|spec| spec.demand.slot() == SlotKind::Remote);
            ensure(remote.count() == worker.slots_taken_of(SlotKind::Remote), || {
                format!("{id} records the wrong number of remote jobs")
            })?;
            let taken =
                demands.fold(Resources::default(), |all, spec| all.plus(spec.demand.resources));
            let fits = taken.fit_in(worker.resources) || has_older;
            ensure(taken == worker.taken && fits, || {
                format!("the tasks of {id} use {taken}, and it records {}", worker.taken)
            })?;
            let forget = Timer::ForgetWorker(id, worker.epoch);
            let forgotten = worker.removed_at().is_none_or(|at| self.has_timer(at, forget));
            ensure(forgotten, || format!("{id} is gone but never forgotten"))?;
        }
        Ok(())
    }

    /// A pool's slots are held by exactly the running tasks that need them.
    fn check_pools(&self) -> Result<(), String> {
        let running = self.workers.values().flat_map(|worker| &worker.running);
        let running = running.chain(self.orphans.iter().map(|(_, task)| task));
        let mut held: BTreeMap<&Name, BTreeMap<TaskId, u32>> = BTreeMap::new();
        for &id in running {
            let share = self.task_definition(id).ok().and_then(|spec| spec.demand.pool.as_ref());
            if let Some(PoolShare { name, slots }) = share {
                held.entry(name).or_default().insert(id, *slots);
            }
        }
        for (name, pool) in &self.pools {
            let held = held.remove(name).unwrap_or_default();
            let is_right = pool.held == held && pool.taken == held.values().sum::<u32>();
            ensure(is_right, || format!("pool {name} is held by {held:?}, but records {pool:?}"))?;
        }
        ensure(held.is_empty(), || format!("{held:?} run on pools that do not exist"))
    }

    /// The indexes of runs and of waiting tasks by workflow are complete.
    fn check_runs_of(&self) -> Result<(), String> {
        let mut runs_of: BTreeMap<Name, BTreeSet<RunId>> = BTreeMap::new();
        let mut awaited: BTreeMap<Name, BTreeSet<TaskId>> = BTreeMap::new();
        for (&id, run) in self.runs.iter() {
            runs_of.entry(run.workflow.clone()).or_default().insert(id);
            let tasks = run.tasks.iter().zip(&self.definition(run.definition).tasks).enumerate();
            for (position, (task, spec)) in tasks {
                let (Some(_), Some(wait)) = (&task.awaited, spec.wait()) else { continue };
                for wanted in wait.dependencies() {
                    let waiting = awaited.entry(wanted.workflow.clone()).or_default();
                    waiting.insert(TaskId::new(id, position));
                }
            }
        }
        ensure(runs_of == self.runs_of, || {
            format!("the run index should be {runs_of:?}, not {:?}", self.runs_of)
        })?;
        self.check_wait_index()?;
        ensure(awaited == self.waiters, || {
            format!("the wait index should be {awaited:?}, not {:?}", self.waiters)
        })
    }

    /// One key decrypts every secret.
    fn check_secrets(&self) -> Result<(), String> {
        let key = self.secret_key();
        match self.sealed_settings().find(|(_, it)| Some(it.key) != key).map(|(name, _)| name) {
            Some(name) => Err(format!("secret {name} uses a different key from the other secrets")),
            None => Ok(()),
        }
    }

    /// Each message is being sent or has a timer. Only a pending message behind one in flight may
    /// have neither.
    fn check_outboxes(&self) -> Result<(), String> {
        for (name, found) in &self.outboxes {
            ensure(self.channel(name.as_str()).is_some(), || {
                format!("channel {name} has an outbox but does not exist")
            })?;
            let has_in_flight = found.going.is_some();
            let is_behind = found.gathering.as_ref().is_none_or(|next| next.due.is_none());
            ensure(is_behind || !has_in_flight, || format!("{name} has two messages in flight"))?;
            for NotificationBatch { id, due, .. } in found.messages() {
                let waits = due.map_or(has_in_flight, |at| self.has_timer(at, Timer::Tell(*id)));
                ensure(waits, || format!("message {id} of {name} will never be sent"))?;
            }
        }
        Ok(())
    }

    /// Each digest belongs to one token.
    fn check_tokens(&self) -> Result<(), String> {
        let digests: BTreeSet<_> = self.tokens.values().map(|token| token.digest).collect();
        let are_unique = digests.len() == self.tokens.len()
            && digests.len() <= TOKENS_MAX * self.namespaces().count();
        ensure(are_unique, || {
            format!("{} tokens have {} digests", self.tokens.len(), digests.len())
        })
    }

    /// Each timer still has its cause, and is set to the matching time.
    fn check_timers(&self) -> Result<(), String> {
        for &(at, timer) in &self.timers {
            let due = self.timer_due(timer);
            ensure(due == Some(at), || format!("{timer:?} at {at} should be at {due:?}"))?;
        }
        Ok(())
    }

    /// Each workflow has exactly the schedules of its latest version. Each schedule is in the due
    /// index unless paused, and no recorded time is later than its cursor.
    fn check_schedules(&self) -> Result<(), String> {
        let mut due = BTreeSet::new();
        for (workflow, found) in &self.workflows {
            let spec = &self.definition(found.latest().1.definition).schedules;
            let spec: BTreeSet<&Name> = spec.iter().map(|one| &one.name).collect();
            let have: BTreeSet<&Name> = found.schedules.keys().collect();
            ensure(spec == have, || format!("{workflow} has schedules {have:?}, not {spec:?}"))?;
            for (name, schedule) in &found.schedules {
                let id = ScheduleId { workflow: workflow.clone(), name: name.clone() };
                let is_paused = found.pause.is_some() || schedule.pause.is_some();
                ensure(is_paused == schedule.rests_since.is_some(), || {
                    format!("{id} has the wrong pause state")
                })?;
                let ends: Vec<_> =
                    schedule.ticks.iter().flat_map(|tick| [tick.first, tick.last]).collect();
                let in_order = ends.is_sorted() && ends.last() <= Some(&schedule.cursor);
                ensure(in_order && schedule.cursor <= self.now(), || {
                    format!("{id} has cursor {} and recorded times {ends:?}", schedule.cursor)
                })?;
                due.extend(schedule.due().map(|due| (due, id)));
            }
        }
        ensure(due == self.due_schedules, || {
            format!("the due schedules should be {due:?}, not {:?}", self.due_schedules)
        })
    }

    /// A backfill that can start a run is in the due index, and its live runs are unfinished.
    fn check_backfills(&self) -> Result<(), String> {
        for (&id, backfill) in &self.backfills {
            let is_due = self.due_backfills.contains(&id);
            ensure(is_due == backfill.is_due(), || {
                format!("{id} has the wrong due state: {is_due}")
            })?;
            let after = backfill.after.map(|after| self.backfills.get(&after));
            let waits = after.is_none_or(|after| after.is_some_and(|after| !after.is_finished()));
            ensure(waits, || format!("{id} waits for finished backfill {:?}", backfill.after))?;
            for run in backfill.live.keys() {
                let runs = self.runs.get(run).is_some_and(|run| !run.has_ended());
                ensure(runs, || format!("{id} waits for {run}, which has ended"))?;
            }
        }
        let known = self.due_backfills.iter().all(|id| self.backfills.contains_key(id));
        ensure(known, || format!("no such backfills: {:?}", self.due_backfills))
    }

    /// When a timer should fire, according to the record of its cause.
    pub(crate) fn timer_due(&self, timer: Timer) -> Option<UnixMs> {
        match timer {
            Timer::Ready(task) => self.task(task).ok().and_then(delayed_until),
            Timer::Offer(task) => self.task(task).ok().and_then(|found| found.offered_until),
            Timer::Answer(task) => self.task(task).ok().and_then(approval_timeout),
            Timer::Wait(task) => self.task(task).ok().and_then(wakes_at),
            Timer::WaitDeadline(task) => self.wait_deadline_at(task),
            Timer::TaskTimeout(task, attempt) => self.attempt_timeout_at(task, attempt),
            Timer::TaskDeadline(task, attempt) => self.attempt_deadline_at(task, attempt),
            Timer::RunTimeout(run) => self.run_timeout_at(run),
            Timer::RunDeadline(run) => self.pending_run_deadline(run),
            Timer::Retire(run) => self.runs.get(&run).and_then(|found| found.archives_at()),
            Timer::ForgetWorker(worker, epoch) => {
                let found = self.workers.get(&worker).filter(|found| found.epoch == epoch);
                found.and_then(|found| found.removed_at())
            }
            Timer::Tell(message) => {
                self.outboxes.values().find_map(|found| found.message(message)?.due)
            }
        }
    }

    fn has_timer(&self, at: UnixMs, timer: Timer) -> bool {
        self.timers.contains(&(at, timer))
    }

    fn attempt_timeout_at(&self, id: TaskId, attempt: Attempt) -> Option<UnixMs> {
        let running =
            self.task(id).ok()?.running_attempt().filter(|running| running.attempt == attempt)?;
        running.timeout_at(self.task_definition(id).ok()?.timeout)
    }

    fn attempt_deadline_at(&self, id: TaskId, attempt: Attempt) -> Option<UnixMs> {
        let running =
            self.task(id).ok()?.running_attempt().filter(|running| running.attempt == attempt)?;
        running.deadline_at(self.task_definition(id).ok()?.deadline)
    }

    fn pending_run_deadline(&self, id: RunId) -> Option<UnixMs> {
        let is_open =
            |run: &&Arc<Run>| matches!(run.status, RunStatus::Queued | RunStatus::Running);
        let run = self.runs.get(&id).filter(is_open)?;
        run.deadline_at(self.definition(run.definition).deadline)
    }

    fn check_run(&self, id: RunId, run: &Run) -> Result<(), String> {
        let open = run.tasks.iter().filter(|task| task.end().is_none()).count();
        ensure(open == run.tasks_open as usize, || format!("run {id} has {open} open tasks"))?;
        let is_over = open == 0 && run.status != RunStatus::Queued;
        ensure(is_over == run.has_ended(), || {
            format!("run {id}: {} with {open} open", run.status)
        })?;
        let is_awaited = run.is_awaited() && self.is_child(id, run);
        ensure(run.has_ended() || !run.is_awaited() || is_awaited, || {
            format!("the parent task of run {id} does not refer to it")
        })?;
        let retires = run.archives_at().is_none_or(|at| self.has_timer(at, Timer::Retire(id)));
        ensure(retires || is_awaited, || format!("run {id} ended but never retires"))?;
        ensure(respects_parallelism(run), || {
            format!("run {id} has the wrong number of active items")
        })?;
        let may_wait = matches!(run.status, RunStatus::Queued | RunStatus::Running)
            || run.is_ending() && self.is_within_preempted(id);
        let idle = run.pause.is_none() || may_wait;
        ensure(idle, || format!("run {id} is paused and {}", run.status))?;
        let overdue_at = self.run_timeout_at(id);
        let is_watched = |at| run.late.is_some() || self.has_timer(at, Timer::RunDeadline(id));
        let late_at = self.pending_run_deadline(id);
        ensure(late_at.is_none_or(is_watched), || format!("run {id} has no deadline timer"))?;
        let stops = overdue_at.is_none_or(|at| self.has_timer(at, Timer::RunTimeout(id)));
        ensure(stops, || format!("run {id} never times out"))?;
        for (position, task) in run.tasks.iter().enumerate() {
            self.check_task(TaskId::new(id, position), task, run)?;
        }
        Ok(())
    }

    /// Every unfinished task waits for something specific that will let it progress.
    fn check_task(&self, id: TaskId, task: &Task, run: &Run) -> Result<(), String> {
        let conventions = self.definition(run.definition).conventions;
        let has_teardowns = conventions.teardown_timeout.is_some();
        let spec = &self.definition(run.definition).tasks[id.position()];
        let stopping = matches!(&run.status, RunStatus::Stopping(stop) if !(has_teardowns && spec.outlasts(stop.end())));
        let waits =
            match &task.status {
                TaskStatus::Waiting(counts) if run.status == RunStatus::Queued => {
                    *counts == UpstreamCounts::default()
                }
                TaskStatus::Waiting(_) if self.is_final_hook(id, run) => {
                    matches!(run.status, RunStatus::Running | RunStatus::Stopping(_))
                        || has_teardowns && run.is_ending()
                }
                // The item waits for a free place, which `respects_parallelism` checks.
                TaskStatus::Waiting(_) if run.items().is_some() => !stopping,
                TaskStatus::Waiting(counts) => !stopping && self.is_undecided(id, run, *counts),
                TaskStatus::Ready => {
                    let queued = self.queue_key(id).is_some_and(|(place, spec)| {
                        let queue = self.queue_of(self.share_of(id.run));
                        let demand = &spec.tasks[id.position()].demand;
                        queue.contains(demand, place) != self.is_parked(demand, place)
                    });
                    !stopping
                        && queued == (run.can_start_tasks() && !self.awaits_turn(id))
                        && self.has_dispatch_timer(id, task, queued)
                }
                TaskStatus::Deciding => {
                    let queued = task.ready.is_some_and(|r| self.deciding.contains(&(r.index, id)));
                    !stopping && queued == run.can_start_tasks()
                }
                TaskStatus::Running(running) => {
                    let holder = self.workers.get(&running.worker);
                    let is_detached = running.is_orphaned() && !running.is_pinned();
                    holder.is_some_and(|worker| worker.running.contains(&id)) != is_detached
                        && (!stopping || running.stop.is_some())
                        && self.has_timeout_timer(id, running)
                }
                TaskStatus::Retrying { at } | TaskStatus::Delayed { at } => {
                    !stopping && self.has_timer(*at, Timer::Ready(id))
                }
                TaskStatus::Asking { until } => {
                    let is_timed = until.is_none_or(|at| self.has_timer(at, Timer::Answer(id)));
                    !stopping && is_timed && task.question.is_some()
                }
                TaskStatus::Held => !stopping && task.held.is_some() && has_unknown_result(task),
                TaskStatus::Awaiting => !stopping && task.awaited.is_some(),
                TaskStatus::Nested if task.has_open_steps() => {
                    !stopping || task.journal.as_ref().is_some_and(|it| it.ending.is_some())
                }
                TaskStatus::Nested => self.has_live_child(id, task, stopping),
                TaskStatus::Ended(_) => task.ended.is_some() && !task.has_open_steps(),
            } && task.open_steps().all(|it| self.runs.get(&it).is_some_and(|run| !run.has_ended()));
        ensure(waits, || format!("{id} is {} and nothing will change that", task.status))?;
        let is_woken = |at| self.has_timer(at, Timer::Wait(id));
        let wakes = task.awaited.is_none() || wakes_at(task).is_some_and(is_woken);
        ensure(wakes, || format!("{id} is waiting without a timer"))?;
        let definition = self.definition(run.definition);
        if run.is_imported() {
            return ensure(task.attempts.is_empty(), || format!("imported {id} has attempts"));
        }
        check_attempts(id, task, &definition.tasks[id.position()])
    }

    /// Whether a run is the one that its task waits for.
    fn is_child(&self, id: RunId, run: &Run) -> bool {
        let task = run.parent.as_ref().and_then(|parent| self.task(parent.task).ok());
        task.is_some_and(|task| task.awaited_runs().any(|child| child == id))
    }

    /// Whether the task's child run is active, or has outputs that the leader will evaluate.
    fn has_live_child(&self, id: TaskId, task: &Task, stopping: bool) -> bool {
        let Some(child) = task.child() else { return false };
        let Some(run) = self.runs.get(&child.run) else { return false };
        let is_own_child = run.parent.as_ref().is_some_and(|parent| parent.task == id);
        let queued = task.ready.is_some_and(|r| self.deciding.contains(&(r.index, id)));
        let is_stopping_or_over = !matches!(run.status, RunStatus::Queued | RunStatus::Running);
        let is_active = !run.has_ended() && (is_stopping_or_over || !stopping);
        is_own_child && if child.ended.is_some() { run.has_ended() && queued } else { is_active }
    }

    /// Whether a task with a dispatch timeout has its timer exactly while it is queued.
    fn has_dispatch_timer(&self, id: TaskId, task: &Task, queued: bool) -> bool {
        let has_limit = self.dispatch_timeout(id).is_some();
        let is_timed = |at| self.has_timer(at, Timer::Offer(id));
        task.offered_until.is_some() == (has_limit && queued)
            && task.offered_until.is_none_or(is_timed)
    }

    /// Whether a task is a hook that runs after all other tasks.
    fn is_final_hook(&self, id: TaskId, run: &Run) -> bool {
        let spec = &self.definition(run.definition).tasks[id.position()];
        spec.hook.is_some_and(|hook| hook != Hook::Start)
    }

    /// Whether the counts match the predecessors, and the trigger rule is still undecided.
    fn is_undecided(&self, id: TaskId, run: &Run, counts: UpstreamCounts) -> bool {
        let definition = self.definition(run.definition);
        trigger_rule::count_upstream(definition, run, id.index) == counts
            && task_rules::evaluate(definition, run, id.index, counts).0 == Readiness::Wait
    }

    /// Whether an attempt that has a timeout has its timer, or was stopped already.
    fn has_timeout_timer(&self, id: TaskId, running: &RunningAttempt) -> bool {
        let overdue_at = self.attempt_timeout_at(id, running.attempt);
        let timer = || Timer::TaskTimeout(id, running.attempt);
        running.stop.is_some() || overdue_at.is_none_or(|at| self.has_timer(at, timer()))
    }
}

/// Whether the task's child run succeeded and the leader has yet to evaluate its outputs.
fn has_pending_outputs(task: &Task) -> bool {
    task.child().is_some_and(|child| child.ended.is_some())
}

/// Whether active items stay within the parallelism limit, and items wait only at that limit.
fn respects_parallelism(run: &Run) -> bool {
    let Some(parallel) = run.items().and_then(|items| items.parallel) else { return true };
    let waits = |task: &&Task| matches!(task.status, TaskStatus::Waiting(_));
    let waiting = run.tasks.iter().filter(waits).count();
    let active = (run.tasks_open as usize).saturating_sub(waiting);
    let limit = parallel as usize;
    active <= limit && (waiting == 0 || active == limit)
}

fn delayed_until(task: &Task) -> Option<UnixMs> {
    match task.status {
        TaskStatus::Retrying { at } | TaskStatus::Delayed { at } => Some(at),
        TaskStatus::Waiting(_)
        | TaskStatus::Deciding
        | TaskStatus::Asking { .. }
        | TaskStatus::Ready
        | TaskStatus::Running(_)
        | TaskStatus::Held
        | TaskStatus::Nested
        | TaskStatus::Awaiting
        | TaskStatus::Ended(_) => None,
    }
}

fn wakes_at(task: &Task) -> Option<UnixMs> {
    task.awaited.as_ref()?.wakes
}

fn approval_timeout(task: &Task) -> Option<UnixMs> {
    if let TaskStatus::Asking { until } = task.status { until } else { None }
}

fn ensure(holds: bool, broken: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(broken()) }
}
