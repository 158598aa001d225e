//! Pausing, resuming and prioritizing runs, and shortening the grace period of a cancellation.

use crate::apply::output::Output;
use crate::apply::{child, concurrency, gate};
use crate::state::State;
use crate::types::effect::{Dispatch, Event};
use crate::types::id::{DurationMs, RunId, TaskId, UnixMs};
use crate::types::intervention::{Pause, PauseScope};
use crate::types::task::{StopReason, TaskStatus};

/// Pauses a run. Its ready tasks leave the queue but keep their status.
pub(crate) fn pause_run(state: &mut State, output: &mut Output, run: RunId, pause: Pause) {
    hold(state, run);
    let found = state.run_mut(run);
    // Keep the original pause time, so that the timeout is extended by the whole pause.
    let stamp = found.pause.take().map_or(pause.mark, |before| before.mark);
    let pause = Pause { mark: stamp, ..pause };
    found.pause = Some(pause.clone());
    concurrency::reindex(state, output, run);
    output.events.push(Event::Run(run));
    child::pause(state, output, run, &pause);
}

/// Removes a run's ready tasks from the queue and suspends its timeout.
pub(crate) fn hold(state: &mut State, run: RunId) {
    state.unset_run_timeout(run);
    for task in state.ready_tasks(run) {
        state.dequeue(task);
    }
}

/// Resumes a paused run. It stays held if it or an ancestor is preempted.
pub(crate) fn resume_run(state: &mut State, output: &mut Output, run: RunId) {
    let is_within = state.is_within_preempted(run);
    let found = state.run_mut(run);
    if let Some(pause) = found.pause.as_mut().filter(|_| is_within) {
        pause.scope = PauseScope::Parent;
        return;
    }
    let Some(pause) = found.pause.take() else { return };
    if let Some(preemption) = found.preemption_mut() {
        preemption.since = preemption.since.min(pause.mark.at);
        concurrency::reindex(state, output, run);
        output.events.push(Event::Run(run));
    } else {
        continue_run(state, output, run, pause.mark.at);
    }
}

/// Continues a run that was held from `since`. Its ready tasks regain their queue positions.
pub(crate) fn continue_run(state: &mut State, output: &mut Output, run: RunId, since: UnixMs) {
    let now = state.now();
    let found = state.run_mut(run);
    found.timed_from = found.timed_from.after(now.since(since));
    state.set_run_timeout(run);
    let ready = state.ready_tasks(run);
    if !ready.is_empty() {
        gate::before_queuing(state, output, run);
    }
    if !state.is_gated(run) {
        ready.into_iter().for_each(|task| state.enqueue(task));
    }
    concurrency::reindex(state, output, run);
    output.events.push(Event::Run(run));
    child::resume(state, output, run);
}

/// Sets the grace period of the run's stopping attempts, including those of awaited child runs. An
/// attempt never gets more time than it already had.
pub(crate) fn limit_grace_period(
    state: &mut State,
    output: &mut Output,
    run: RunId,
    grace: DurationMs,
) {
    let tasks = state.runs.get(&run).map_or(0, |found| found.tasks.len());
    for task in (0..tasks).map(|position| TaskId::new(run, position)) {
        let children = state.task(task).map(|found| Vec::from_iter(found.awaited_runs()));
        for child in children.unwrap_or_default() {
            limit_grace_period(state, output, child, grace);
        }
        if state
            .task(task)
            .is_ok_and(|found| found.running_attempt().is_some_and(|f| f.stop.is_some()))
            && let TaskStatus::Running(running) = &mut state.task_mut(task).status
        {
            let why = StopReason::CancelledWithin(grace);
            running.stop = Some(why);
            output.stop(Dispatch::of(task, running), why);
            output.events.push(Event::Task(task));
        }
    }
}

/// Sets the priority of a run and its awaited child runs, and requeues their ready tasks.
pub(crate) fn prioritize(state: &mut State, output: &mut Output, run: RunId, priority: i32) {
    let is_going = state.runs.get(&run).is_some_and(|found| found.can_start_tasks());
    let mut queued = if is_going { state.ready_tasks(run) } else { Vec::new() };
    queued.retain(|&id| state.task(id).is_ok_and(|task| task.status == TaskStatus::Ready));
    queued.iter().for_each(|&task| state.dequeue(task));
    state.run_mut(run).priority = priority;
    queued.into_iter().for_each(|task| state.enqueue(task));
    state.running_tasks(run).into_iter().for_each(|task| state.update_preemptible(task));
    concurrency::reindex(state, output, run);
    output.events.extend(state.turn_owner(run).map(|_| Event::Run(run)));
    for child in state.children_of(run) {
        prioritize(state, output, child, priority);
    }
}
