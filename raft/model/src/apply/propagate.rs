//! Propagates changes through the DAG: which tasks become ready, which never will, and when a run
//! ends.
//!
//! Commands call this within the entry that made the change, so no state has a finished task whose
//! successors are out of date. The cost depends on the number of successors, not on the DAG's size.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use crate::apply::output::Output;
use crate::apply::verdict::{evaluate_with_note, unhandled_failures};
use crate::apply::{
    alert, child, concurrency, gate, import, job, preemption, step, teardown, turns, wait, writers,
};
use crate::format::Feature;
use crate::state::trigger_rule::{self, Readiness};
use crate::state::{State, task_rules};
use crate::types::concurrency::DateOptions;
use crate::types::effect::{Dispatch, Effect, Event};
use crate::types::id::{Attempt, Name, RunId, TaskId};
use crate::types::reason::Reason;
use crate::types::run::{Run, RunEnd, RunStatus, RunStop};
use crate::types::task::{ForcedResult, StopReason, Task, TaskEnd, TaskStatus};
use crate::types::timer::Timer;
use crate::types::workflow::{
    Action, Definition, Graph, Hook, OnFailure, Prerequisite, TaskDefinition, TriggerRule,
};

/// Creates a run and starts its first tasks, unless the concurrency limit queues it.
pub(crate) fn create_run(
    state: &mut State,
    output: &mut Output,
    id: RunId,
    mut run: Run,
    (options, line): (DateOptions, Option<&Name>),
) {
    if state.has(Feature::SerialNumbers) {
        let number = state.last_serial.saturating_add(1);
        run.serial.0 = run.serial.followed_by(number);
        state.last_serial.0 = number.saturating_add(run.tasks.len() as u64);
    }
    super::rename::follow_run(state, &mut run);
    state.runs_of.entry(run.workflow.clone()).or_default().insert(id);
    let is_imported = run.is_imported();
    if is_imported {
        let definition = state.definition(run.definition);
        import::finish(&mut run, definition);
    }
    state.runs.insert(id, Arc::new(run));
    wait::mark_changed(state, output, id);
    if is_imported {
        return import::register(state, output, id);
    }
    state.set_run_deadline(id);
    gate::install(state, id, options.ignores_upstream);
    turns::enroll(state, id, line);
    concurrency::enter(state, output, id);
    if options.replaces {
        writers::replace(state, output, id);
    }
}

/// Starts the first tasks of a new run, and the successors of tasks that are already finished.
pub(crate) fn start_first_tasks(state: &mut State, output: &mut Output, run: RunId) {
    let Some((definition, graph)) = dag_of(state, run) else { return };
    let Some(found) = state.runs.get(&run) else { return };
    let first = found.first;
    // Under a parallelism limit, `child::admit_items` starts the items one by one instead.
    let is_limited = found.items().is_some_and(|items| items.parallel.is_some());
    // Includes tasks that an operator ended while the run was queued.
    let mut ended = VecDeque::from(state.ended_tasks(run));
    for (position, spec) in definition.tasks.iter().enumerate().filter(|_| !is_limited) {
        let task = TaskId::new(run, position);
        let is_late = spec.hook.is_some_and(|hook| hook != Hook::Start);
        let may_begin = first == Some(task.index) || starts_at_once(spec);
        if !is_late && may_begin && state.task(task).is_ok_and(|found| found.end().is_none()) {
            ended.extend(start_task(state, output, task, spec).then_some(task));
        }
    }
    let ended = propagate(state, output, &definition, &graph, ended);
    advance_run(state, output, run, &ended);
}

/// Whether a task starts before any upstream task has ended.
fn starts_at_once(spec: &TaskDefinition) -> bool {
    let rules = spec.rules();
    let is_free = |it: &Prerequisite| it.tasks.is_empty() || it.rule == TriggerRule::Always;
    (spec.trigger_rule == TriggerRule::Always || spec.direct_needs().next().is_none())
        && rules.skipped_by.is_empty()
        && rules.teardown_of.is_empty()
        && rules.requires.iter().all(is_free)
}

pub(crate) fn dag_of(state: &State, run: RunId) -> Option<(Arc<Definition>, Arc<Graph>)> {
    let stored = state.stored(state.runs.get(&run)?.definition);
    Some((Arc::clone(&stored.definition), Arc::clone(&stored.graph)))
}

/// Starts a task whose trigger rule is met. Returns `true` if the task finished immediately.
pub(crate) fn start_task(
    state: &mut State,
    output: &mut Output,
    task: TaskId,
    spec: &TaskDefinition,
) -> bool {
    if spec.disabled {
        mark_ended(state, output, task, TaskEnd::Disabled);
        return true;
    }
    if spec.delay.0 == 0 {
        return start_task_now(state, output, task, spec);
    }
    let at = state.now().after(spec.delay);
    state.task_mut(task).status = TaskStatus::Delayed { at };
    state.set_timer(at, Timer::Ready(task));
    output.events.push(Event::Task(task));
    false
}

/// Continues a task after its start delay or retry delay.
pub(crate) fn wake(state: &mut State, output: &mut Output, task: TaskId) {
    let found = state.task_mut(task);
    // A sensor between checks, like a deferred task, has passed the steps before its first attempt.
    let is_delayed = matches!(found.status, TaskStatus::Delayed { .. })
        && found.attempts_begun == Attempt(0)
        && found.deferral.is_none();
    let Some((definition, graph)) = dag_of(state, task.run) else { return };
    match definition.tasks.get(task.position()) {
        Some(spec) if is_delayed => {
            if start_task_now(state, output, task, spec) {
                propagate(state, output, &definition, &graph, VecDeque::from([task]));
                end_run_if_done(state, output, task.run);
            }
        }
        Some(_) | None => make_ready(state, output, task),
    }
}

fn start_task_now(
    state: &mut State,
    output: &mut Output,
    task: TaskId,
    spec: &TaskDefinition,
) -> bool {
    if spec.is_conditional() {
        queue(state, output, task, TaskStatus::Deciding);
        return false;
    }
    match spec.action {
        Action::Noop => {
            mark_ended(state, output, task, TaskEnd::Succeeded);
            true
        }
        Action::Work { .. }
        | Action::Switch(_)
        | Action::Approval(_)
        | Action::Workflow(_)
        | Action::Wait(_) => {
            make_ready(state, output, task);
            false
        }
    }
}

/// Releases a task whose condition is true. The task must already be dequeued.
pub(crate) fn release_task(state: &mut State, output: &mut Output, task: TaskId) {
    let does_nothing = state.task_definition(task).is_ok_and(|spec| spec.action == Action::Noop);
    if does_nothing {
        end_task(state, output, task, TaskEnd::Succeeded);
    } else {
        make_ready(state, output, task);
    }
}

/// Queues a task for a worker, or for the leader if it needs a child run or a wait. A task that is
/// already waiting continues its wait.
pub(crate) fn make_ready(state: &mut State, output: &mut Output, task: TaskId) {
    if state.task(task).is_ok_and(|found| found.awaited.is_some()) {
        wait::resume(state, output, task);
        return;
    }
    let is_decided = |spec: &TaskDefinition| spec.is_nested() || spec.action.wait().is_some();
    let is_decided = state.task_definition(task).is_ok_and(is_decided);
    let status = if is_decided { TaskStatus::Deciding } else { TaskStatus::Ready };
    queue(state, output, task, status);
}

pub(crate) fn queue(state: &mut State, output: &mut Output, task: TaskId, status: TaskStatus) {
    let stamp = state.stamp();
    let is_sensor = state.task_definition(task).is_ok_and(|spec| spec.poll.is_some());
    gate::before_queuing(state, output, task.run);
    wait::unset_deadline(state, task);
    let found = state.task_mut(task);
    found.status = status;
    found.deferral.0 = None;
    // A sensor's wait counts from its first check.
    found.ready = found.ready.filter(|_| is_sensor).or(Some(stamp));
    wait::set_deadline(state, task);
    if state.runs.get(&task.run).is_some_and(|run| run.can_start_tasks()) {
        state.enqueue(task);
    }
    output.events.push(Event::Task(task));
}

/// Ends a task, propagates the result downstream, and ends the run if no task is left.
///
/// A ready or running task must already be dequeued or removed from its worker.
pub(crate) fn end_task(state: &mut State, output: &mut Output, task: TaskId, end: TaskEnd) {
    let Some((definition, graph)) = dag_of(state, task.run) else { return };
    if step::await_all(state, output, task, Some(end)) {
        return;
    }
    mark_ended(state, output, task, end);
    let ended = propagate(state, output, &definition, &graph, VecDeque::from([task]));
    advance_run(state, output, task.run, &ended);
}

/// Updates a run after some tasks ended: it continues, finishes, or stops on a failure if the
/// workflow is configured to.
fn advance_run(state: &mut State, output: &mut Output, id: RunId, ended: &[TaskId]) {
    let Some(run) = state.runs.get(&id) else { return };
    let stored = state.stored(run.definition);
    let stops = run.status == RunStatus::Running && stored.definition.on_failure == OnFailure::Stop;
    let ended = ended.iter().filter(|_| stops).map(|task| task.index);
    // The task that would have handled an upstream failure may just have been skipped.
    let before = |at: u32| {
        let needs = stored.definition.tasks.get(at as usize).map_or(&[][..], |spec| &spec.needs);
        std::iter::once(at).chain(needs.iter().copied())
    };
    let failed = unhandled_failures(stored, run, ended.flat_map(before)).next();
    let definition = Arc::clone(&stored.definition);
    match failed.and_then(|at| definition.tasks.get(at as usize)) {
        Some(spec) => stop_run(state, output, id, RunStop::Failed { task: spec.id.clone() }),
        None => {
            child::admit_items(state, output, &definition, id);
            end_run_if_done(state, output, id);
        }
    }
}

/// Propagates results to successors. Returns all tasks that ended, including the given ones.
fn propagate(
    state: &mut State,
    output: &mut Output,
    definition: &Definition,
    graph: &Graph,
    mut ended: VecDeque<TaskId>,
) -> Vec<TaskId> {
    let mut all = Vec::new();
    // Skips take precedence over every rule. The tasks that end later in this call have no outputs.
    for at in 0..ended.len() {
        let skipped = skip_listed(state, output, definition, ended[at]);
        ended.extend(skipped);
    }
    while let Some(before) = ended.pop_front() {
        all.push(before);
        for &after in graph.successors(before.position()) {
            let Some(spec) = definition.tasks.get(after as usize) else { continue };
            let Some(run) = state.runs.get(&before.run) else { return all };
            let Some(edge) = trigger_rule::upstream_result(definition, run, before.index, after)
            else {
                continue;
            };
            let after = TaskId { run: before.run, index: after };
            let TaskStatus::Waiting(counts) = &mut state.task_mut(after).status else { continue };
            counts.count(edge);
            let counts = *counts;
            let readiness = evaluate_with_note(state, definition, after, counts);
            // End the successor now, not when it is popped. Otherwise a second predecessor in the
            // queue would find it still waiting and propagate its result twice.
            let has_ended = match readiness {
                Readiness::Wait => false,
                Readiness::Ready => start_task(state, output, after, spec),
                Readiness::Never(end) => {
                    mark_ended(state, output, after, end);
                    true
                }
            };
            ended.extend(has_ended.then_some(after));
        }
    }
    all
}

/// Skips and returns the waiting tasks that the output `skip` of a finished task lists.
fn skip_listed(
    state: &mut State,
    output: &mut Output,
    definition: &Definition,
    by: TaskId,
) -> Vec<TaskId> {
    let spec = definition.tasks.get(by.position()).filter(|spec| spec.rules.is_some());
    let Some((spec, run)) = spec.and_then(|spec| Some((spec, state.runs.get(&by.run)?))) else {
        return Vec::new();
    };
    let listed = task_rules::skipped_by(definition, run, by.index).into_iter();
    let mut skipped: Vec<TaskId> = listed.map(|index| TaskId { run: by.run, index }).collect();
    skipped
        .retain(|&id| state.task(id).is_ok_and(|it| matches!(it.status, TaskStatus::Waiting(_))));
    for &task in &skipped {
        state.set_note(task, Some(&Reason::skipped_by_task(&spec.id)));
        mark_ended(state, output, task, TaskEnd::Skipped);
    }
    skipped
}

fn mark_ended(state: &mut State, output: &mut Output, task: TaskId, end: TaskEnd) {
    wait::unregister(state, task);
    wait::unset_deadline(state, task);
    let stamp = state.stamp();
    let run = state.run_mut(task.run);
    let Some(found) = run.tasks.get_mut(task.position()) else { return };
    let was_asking = matches!(found.status, TaskStatus::Asking { .. });
    // `cancelled` would claim that the work did not take effect.
    let end = if end == TaskEnd::Cancelled && found.is_in_doubt() { TaskEnd::Lost } else { end };
    found.status = TaskStatus::Ended(end);
    found.ended = Some(stamp);
    found.deferral.0 = None;
    // A cancelled task keeps its reused work for the next rerun.
    found.origin = found.origin.filter(|_| end == TaskEnd::Cancelled);
    run.tasks_open = run.tasks_open.saturating_sub(1);
    if was_asking {
        alert::approval_ended(state, task);
    }
    if matches!(end, TaskEnd::Succeeded | TaskEnd::Skipped) {
        state.record_follower(task);
    }
    if end == TaskEnd::Succeeded {
        state.record_progress(task);
        state.queue_task_triggers(task);
        state.send_asset_events(output, task);
    }
    if end == TaskEnd::TimedOut {
        alert::task_timed_out(state, task);
    }
    if end.is_failure() && !matches!(end, TaskEnd::Cancelled | TaskEnd::UpstreamFailed) {
        alert::if_cleanup_failed(state, task);
    }
    output.events.push(Event::Task(task));
    wait::mark_task_ended(state, output, task);
    gate::on_ended(state, output, task.run, Some(task.position()));
}

fn end_run_if_done(state: &mut State, output: &mut Output, id: RunId) {
    let stamp = state.stamp();
    let Some(run) = state.runs.get(&id) else { return };
    let hooks = waiting_hooks(state, id);
    if run.has_ended() {
        return;
    }
    if run.tasks_open as usize > hooks.len() {
        return teardown::begin_if_due(state, output, id);
    }
    let any_failed = || {
        let all = (0..).take(run.tasks.len());
        unhandled_failures(state.stored(run.definition), run, all).next().is_some()
    };
    let (end, stop) = match &run.status {
        RunStatus::Stopping(stop) => (stop.end(), Some(stop)),
        RunStatus::Ending { end, stop } => (*end, stop.as_ref()),
        RunStatus::Queued | RunStatus::Running | RunStatus::Ended { .. } if any_failed() => {
            (RunEnd::Failed, None)
        }
        RunStatus::Queued | RunStatus::Running | RunStatus::Ended { .. } => {
            (RunEnd::Succeeded, None)
        }
    };
    let stop = stop.cloned();
    state.unset_run_timeout(id);
    state.unset_run_deadline(id);
    state.set_gate(id, None);
    alert::run_ended(state, id, end);
    let run = state.run_mut(id);
    (run.is_tearing_down.0, run.turn_wait.0) = (false, None);
    unpause(state, output, id);
    let run = state.run_mut(id);
    if hooks.iter().any(|(_, hook)| hook.is_for(end)) {
        run.status = RunStatus::Ending { end, stop };
        output.events.push(Event::Run(id));
        start_hooks(state, output, &hooks, end);
        return;
    }
    start_hooks(state, output, &hooks, end);
    let run = state.run_mut(id);
    run.status = RunStatus::Ended { end, mark: stamp, stop };
    run.pause = None;
    if let Some(turn) = &mut run.turn {
        turn.preemption = None;
    }
    if let Some(at) = run.archives_at() {
        state.set_timer(at, Timer::Retire(id));
    }
    concurrency::reindex(state, output, id);
    writers::leave(state, output, id);
    gate::on_ended(state, output, id, None);
    state.record_backfill_result(output, id, end);
    output.events.push(Event::Run(id));
    wait::mark_changed(state, output, id);
    state.queue_run_triggers(id, end);
    child::end(state, output, id, end);
    preemption::free_place_if_idle(state, output, id);
}

/// Clears the pause of a run that is ending. Under a preempted ancestor, its hooks keep waiting.
fn unpause(state: &mut State, output: &mut Output, id: RunId) {
    if !state.is_within_preempted(id) {
        state.run_mut(id).pause = None;
        concurrency::reindex(state, output, id);
    }
}

/// Returns the hooks that wait for the run's end; at most one of each kind.
pub(super) fn waiting_hooks(state: &State, id: RunId) -> Vec<(TaskId, Hook)> {
    let Some(run) = state.runs.get(&id) else { return Vec::new() };
    let definition = state.definition(run.definition);
    let tasks = run.tasks.iter().zip(&definition.tasks).enumerate();
    let hooks = tasks.rev().map_while(|(at, (task, spec))| Some((at, task, spec.hook?)));
    let waiting = |task: &Task| matches!(task.status, TaskStatus::Waiting(_));
    let hooks = hooks.filter(|(_, task, hook)| *hook != Hook::Start && waiting(task));
    hooks.map(|(at, _, hook)| (TaskId::new(id, at), hook)).collect()
}

/// Starts the hooks that match the run's result and skips the others.
fn start_hooks(state: &mut State, output: &mut Output, hooks: &[(TaskId, Hook)], end: RunEnd) {
    for &(task, hook) in hooks {
        if hook.is_for(end) {
            make_ready(state, output, task);
        } else {
            mark_ended(state, output, task, TaskEnd::Skipped);
        }
    }
}

/// Stops a run early: unstarted tasks are cancelled and running tasks are stopped. The run ends
/// when the last of them has exited, or after its [`teardown`]. If the run is already stopping, the
/// first reason stays.
pub(crate) fn stop_run(state: &mut State, output: &mut Output, run: RunId, why: RunStop) {
    match state.runs.get(&run).map(|found| &found.status) {
        Some(RunStatus::Queued | RunStatus::Running | RunStatus::Ending { .. }) => {}
        Some(RunStatus::Stopping(_) | RunStatus::Ended { .. }) | None => return,
    }
    let is_tearing_down = state.runs.get(&run).is_some_and(|found| *found.is_tearing_down);
    if is_tearing_down && matches!(why, RunStop::Replaced { .. }) {
        return;
    }
    state.unset_run_timeout(run);
    if is_tearing_down {
        teardown::abandon(state, run, &why);
    }
    state.unset_run_deadline(run);
    state.set_gate(run, None);
    unpause(state, output, run);
    let found = state.run_mut(run);
    let has_begun = found.status != RunStatus::Queued;
    // A run that is in its final hooks keeps its result; only the hooks are stopped.
    if !matches!(found.status, RunStatus::Ending { .. }) {
        found.status = RunStatus::Stopping(why);
    }
    output.events.push(Event::Run(run));
    // Hooks clean up after started work, so a run that never started needs none.
    let hooks = waiting_hooks(state, run).into_iter().filter(|_| has_begun);
    let hooks: BTreeSet<TaskId> = hooks.map(|(id, _)| id).collect();
    let open = state.open_tasks(run).into_iter().filter(|task| !hooks.contains(task));
    let (spared, open): (Vec<TaskId>, Vec<TaskId>) =
        open.partition(|&task| has_begun && teardown::is_spared(state, task));
    let is_nested =
        |&task: &TaskId| state.task(task).is_ok_and(|it| it.awaited_runs().next().is_some());
    let (nested, mut others): (Vec<TaskId>, Vec<TaskId>) = open.into_iter().partition(is_nested);
    others.retain(|&task| stop_task(state, output, task));
    if let Some((definition, graph)) = dag_of(state, run).filter(|_| !spared.is_empty()) {
        teardown::hold(state, output, run, &spared);
        propagate(state, output, &definition, &graph, others.into());
    }
    // Stop nested tasks last. Their child runs may end immediately, and by then no downstream task
    // may be left to start.
    for task in nested {
        stop_task(state, output, task);
    }
    end_run_if_done(state, output, run);
}

/// Stops a run as cancelled. A run that is already ending keeps its reason.
pub(crate) fn cancel_run(state: &mut State, output: &mut Output, run: RunId, reason: &Reason) {
    if state.runs.get(&run).is_some_and(|found| !found.is_ending() && !found.has_ended()) {
        state.run_mut(run).stop_code = state.code_of(reason);
    }
    stop_run(state, output, run, RunStop::Cancelled { reason: reason.stored_text() });
}

/// Returns whether the task has ended at once.
fn stop_task(state: &mut State, output: &mut Output, task: TaskId) -> bool {
    let is_running = withdraw(state, output, task);
    if is_running {
        step::cancel(state, output, task);
    }
    let has_ended = !is_running && !step::await_all(state, output, task, Some(TaskEnd::Cancelled));
    if has_ended {
        mark_ended(state, output, task, TaskEnd::Cancelled);
    }
    has_ended
}

/// Forces a task's result, for an operator or a decided wait condition. A running attempt is killed
/// first, and the result applies once it has exited.
pub(crate) fn force_result(
    state: &mut State,
    output: &mut Output,
    task: TaskId,
    forced: ForcedResult,
) {
    if state.task(task).is_ok_and(|found| found.child().is_some()) {
        child::force_result(state, output, task, forced);
        return;
    }
    withdraw(state, output, task);
    child::count_skipped_item(state, task);
    let found = state.task_mut(task);
    if let TaskStatus::Running(running) = &mut found.status {
        running.ruling = Some(forced);
        return;
    }
    found.outputs = forced.outputs;
    if state.runs.get(&task.run).is_some_and(|run| run.status == RunStatus::Queued) {
        // The result is propagated when the run starts.
        mark_ended(state, output, task, forced.end);
    } else {
        end_task(state, output, task, forced.end);
    }
}

/// Dequeues a task and cancels its timers. Returns `true` if it has a running attempt or a child
/// run; that is asked to stop, and the task ends once it has.
pub(crate) fn withdraw(state: &mut State, output: &mut Output, task: TaskId) -> bool {
    wait::unregister(state, task);
    match &mut state.task_mut(task).status {
        TaskStatus::Running(running) => {
            // Override an earlier stop for a timeout, because the task's result differs.
            running.stop = Some(StopReason::Cancelled);
            let dispatch = Dispatch::of(task, running);
            output.effects.push(Effect::Stop(dispatch, StopReason::Cancelled));
            output.events.push(Event::Task(task));
            job::alert_if_stranded(state, task);
            return true;
        }
        TaskStatus::Ready | TaskStatus::Deciding => state.dequeue(task),
        &mut (TaskStatus::Retrying { at } | TaskStatus::Delayed { at }) => {
            state.unset_timer(at, Timer::Ready(task));
        }
        &mut TaskStatus::Asking { until } => {
            if let Some(at) = until {
                state.unset_timer(at, Timer::Answer(task));
            }
        }
        // A flow has no child run of this kind, and its steps go on until it ends.
        TaskStatus::Nested => {
            let has_child = !state.task(task).is_ok_and(Task::has_open_steps);
            child::stop(state, output, task);
            return has_child;
        }
        TaskStatus::Waiting(_) | TaskStatus::Held | TaskStatus::Awaiting | TaskStatus::Ended(_) => {
        }
    }
    false
}
