//! Preemption: low-priority work, such as a backfill, yields to other work and resumes later.
//!
//! When a task finds no capacity, an attempt of a [preemptible](Run::is_preemptible) run is stopped
//! and restarts once capacity is free. When a run finds no place under its concurrency limit, a
//! whole preemptible run is suspended:
//!
//! ```text
//! active ──another run needs its place──► draining ──no task is running──► queued
//!   ▲          no new task starts, and restartable attempts are stopped      │
//!   └────────────────────────────────────────────────────────────────────────┘
//! ```
//!
//! Finished tasks are not repeated. A task that must not run twice is never stopped, so the work
//! that needs its place waits for it to finish. Under a limit of 1, a run that has finished a task
//! is not suspended at all. It inherits the priority of the run that waits for it.

use crate::apply::output::Output;
use crate::apply::{child, concurrency, intervention};
use crate::state::State;
use crate::state::preemption::{has_running_work, is_cleaning_up, is_restartable, keeps_place};
use crate::types::concurrency::Preemption;
use crate::types::effect::{Dispatch, Effect, Event};
use crate::types::id::{RunId, TaskId};
use crate::types::intervention::{Pause, PauseScope};
use crate::types::reason::ReasonCode;
use crate::types::run::Run;
use crate::types::task::{StopReason, TaskStatus};

/// Preempts an attempt. Does nothing if the task must not restart, or is already being stopped.
pub(crate) fn preempt_attempt(state: &mut State, output: &mut Output, task: TaskId) {
    let is_running = state
        .task(task)
        .is_ok_and(|found| found.running_attempt().is_some_and(|running| running.stop.is_none()));
    if is_running
        && is_restartable(state, task)
        && let TaskStatus::Running(running) = &mut state.task_mut(task).status
    {
        running.stop = Some(StopReason::Preempted);
        output.effects.push(Effect::Stop(Dispatch::of(task, running), StopReason::Preempted));
        output.events.push(Event::Task(task));
    }
}

/// Preempts a run and its awaited child runs.
pub(crate) fn preempt_run(state: &mut State, output: &mut Output, id: RunId) {
    intervention::hold(state, id);
    let stamp = state.stamp();
    let run = state.run_mut(id);
    let since = run.pause.as_ref().map_or(stamp.at, |pause| pause.mark.at);
    if let Some(turn) = &mut run.turn {
        turn.preemption = Some(Preemption { since, is_quiet: false });
    }
    output.events.push(Event::Run(id));
    let (scope, by, reason) = (PauseScope::Parent, String::new(), String::new());
    child::pause(
        state,
        output,
        id,
        &Pause { scope, by, reason, mark: stamp, reason_code: ReasonCode::default() },
    );
    preempt_attempts(state, output, id);
    free_places(state, output, id, false);
}

/// Preempts the attempts of a run and its descendants. Hooks that have started may finish.
fn preempt_attempts(state: &mut State, output: &mut Output, id: RunId) {
    for task in state.running_tasks(id) {
        preempt_attempt(state, output, task);
    }
    for child in state.children_of(id) {
        if !is_cleaning_up(state, child) {
            preempt_attempts(state, output, child);
        }
    }
}

/// Frees the place of a preempted run, or of a preempted ancestor, once nothing in it is running.
pub(crate) fn free_place_if_idle(state: &mut State, output: &mut Output, run: RunId) {
    free_places(state, output, run, true);
}

/// With `has_drained`, an attempt has just ended, and may have succeeded before it was stopped.
fn free_places(state: &mut State, output: &mut Output, run: RunId, has_drained: bool) {
    let leaves = |run: &Run| run.preemption().is_some_and(|found| !found.is_quiet);
    let leaving: Vec<RunId> =
        state.self_and_ancestors(run).filter(|(_, run)| leaves(run)).map(|(id, _)| id).collect();
    for id in leaving {
        if has_drained && keeps_place(state, id) && !state.is_within_preempted(id) {
            end_preemption(state, output, id);
        } else if !has_running_work(state, id)
            && let Some(preemption) = state.run_mut(id).preemption_mut()
        {
            preemption.is_quiet = true;
            concurrency::reindex(state, output, id);
        }
    }
}

/// Ends a run's preemption. The run continues unless it is paused.
pub(crate) fn end_preemption(state: &mut State, output: &mut Output, id: RunId) {
    let run = state.run_mut(id);
    let Some(preemption) = run.turn.as_mut().and_then(|turn| turn.preemption.take()) else {
        return;
    };
    if let Some(pause) = &mut run.pause {
        // The timeout has been suspended since the earlier of the two.
        pause.mark.at = pause.mark.at.min(preemption.since);
        output.events.push(Event::Run(id));
        child::resume_descendants(state, output, id);
    } else {
        intervention::continue_run(state, output, id, preemption.since);
    }
}

impl State {
    /// Updates the task's membership in the set of preemptible attempts.
    pub(crate) fn update_preemptible(&mut self, task: TaskId) {
        let is_preemptible = self.runs.get(&task.run).is_some_and(|run| run.is_preemptible());
        let running = || self.task(task).ok().and_then(|found| found.running_attempt());
        // Stopping an orphan would free nothing until a worker has taken it over.
        let runs = || running().is_some_and(|running| !running.is_orphaned());
        if is_preemptible && runs() && is_restartable(self, task) {
            self.preemptible.insert(task);
        } else {
            self.preemptible.remove(&task);
        }
    }
}
