//! Preemption: low-priority work, such as a backfill, yields to other work and resumes later.
//!
//! When a task finds no capacity, an attempt of a [preemptible](Run::gives_way) run is stopped and
//! restarts once capacity is free. When a run finds no place under its concurrency limit, a whole
//! preemptible run is suspended:
//!
//! ```text
//! active ──another run needs its place──► draining ──no task is running──► queued
//!   ▲          no new task starts, and restartable attempts are stopped      │
//!   └────────────────────────────────────────────────────────────────────────┘
//! ```
//!
//! Finished tasks are not repeated. A task that must not run twice is never stopped, so the work
//! that needs its place waits for it to finish.

use serde::{Deserialize, Serialize};

use crate::state::{Output, State};
use crate::workflow::OnLost;
use crate::{
    Dispatch, Effect, Event, Pause, PauseScope, Run, RunId, RunStatus, StopReason, TaskId,
    TaskStatus, UnixMs, child, intervention, lane,
};

/// The state of a preempted run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Preemption {
    /// Since when the run's timeout has been suspended.
    pub since: UnixMs,
    /// Whether no task is running any more, so that another run may take the place.
    pub is_quiet: bool,
}

/// Preempts an attempt. Does nothing if the task must not restart, or is already being stopped.
pub(crate) fn stop(state: &mut State, output: &mut Output, task: TaskId) {
    let flies = state
        .task(task)
        .is_ok_and(|found| found.flight().is_some_and(|flight| flight.stop.is_none()));
    if flies
        && may_begin_again(state, task)
        && let TaskStatus::Running(flight) = &mut state.task_mut(task).status
    {
        flight.stop = Some(StopReason::Preempted);
        output.effects.push(Effect::Stop(Dispatch::of(task, flight), StopReason::Preempted));
        output.events.push(Event::Task(task));
    }
}

fn may_begin_again(state: &State, task: TaskId) -> bool {
    state.task_definition(task).is_ok_and(|said| said.on_lost == OnLost::Retry)
}

/// Preempts a run and its awaited child runs.
pub(crate) fn stand_back(state: &mut State, output: &mut Output, id: RunId) {
    intervention::hold(state, id);
    let mark = state.mark();
    let run = state.run_mut(id);
    let since = run.pause.as_ref().map_or(mark.at, |pause| pause.mark.at);
    if let Some(turn) = &mut run.turn {
        turn.preemption = Some(Preemption { since, is_quiet: false });
    }
    output.events.push(Event::Run(id));
    let (scope, by, reason) = (PauseScope::Parent, String::new(), String::new());
    child::pause(state, output, id, &Pause { scope, by, reason, mark });
    interrupt(state, output, id);
    leave(state, output, id);
}

/// Preempts the attempts of a run and its descendants. Hooks that have started may finish.
fn interrupt(state: &mut State, output: &mut Output, id: RunId) {
    for task in state.running_tasks(id) {
        stop(state, output, task);
    }
    for child in state.children_of(id) {
        if !cleans_up(state, child) {
            interrupt(state, output, child);
        }
    }
}

/// Whether a run is ending and is not held.
fn cleans_up(state: &State, id: RunId) -> bool {
    state.runs.get(&id).is_some_and(|run| run.is_ending() && !run.is_held())
}

/// Whether a run that started as preemptible still yields its place. A run that is held under a
/// preempted ancestor always does, because the ancestor may be waiting for the other runs.
pub(crate) fn yields(state: &State, id: RunId) -> bool {
    state.runs.get(&id).is_some_and(|run| {
        let is_held_with_another = run.is_held() && state.is_within_preempted(id);
        is_held_with_another || run.status == RunStatus::Running && run.gives_way()
    })
}

/// Whether a run could give up its place promptly: neither it nor a descendant is cleaning up.
pub(crate) fn can_leave(state: &State, id: RunId) -> bool {
    !cleans_up(state, id) && state.children_of(id).into_iter().all(|child| can_leave(state, child))
}

/// Frees the place of a preempted run, or of a preempted ancestor, once nothing in it is running.
pub(crate) fn leave(state: &mut State, output: &mut Output, run: RunId) {
    let leaves = |run: &Run| run.preemption().is_some_and(|found| !found.is_quiet);
    let leaving: Vec<RunId> =
        state.outwards(run).filter(|(_, run)| leaves(run)).map(|(id, _)| id).collect();
    for id in leaving {
        if !works(state, id)
            && let Some(preemption) = state.run_mut(id).preemption_mut()
        {
            preemption.is_quiet = true;
            lane::file(state, output, id);
        }
    }
}

/// Whether a run or a descendant has work that is running or about to run.
fn works(state: &State, id: RunId) -> bool {
    let mut children = state.children_of(id).into_iter();
    !state.running_tasks(id).is_empty()
        || children.any(|child| cleans_up(state, child) || works(state, child))
}

/// Ends a run's preemption. The run continues unless it is paused.
pub(crate) fn come_back(state: &mut State, output: &mut Output, id: RunId) {
    let run = state.run_mut(id);
    let Some(preemption) = run.turn.as_mut().and_then(|turn| turn.preemption.take()) else {
        return;
    };
    if let Some(pause) = &mut run.pause {
        // The timeout has been suspended since the earlier of the two.
        pause.mark.at = pause.mark.at.min(preemption.since);
        output.events.push(Event::Run(id));
        child::release(state, output, id);
    } else {
        intervention::go_on(state, output, id, preemption.since);
    }
}

impl State {
    /// Whether the run is suspended because an ancestor is preempted. The hooks of a run that was
    /// already ending continue.
    pub(crate) fn is_within_preempted(&self, run: RunId) -> bool {
        let mut around = self.outwards(run).skip(1).map(|(_, around)| around);
        let cleans_up = |around: &Run| around.is_ending() && around.pause.is_none();
        let decisive = around.find(|around| around.preemption().is_some() || cleans_up(around));
        decisive.is_some_and(|around| around.preemption().is_some())
    }

    /// Updates the task's membership in the set of preemptible attempts.
    pub(crate) fn weigh(&mut self, task: TaskId) {
        let gives_way = self.runs.get(&task.run).is_some_and(|run| run.gives_way());
        let runs = self.task(task).is_ok_and(|found| found.flight().is_some());
        if gives_way && runs && may_begin_again(self, task) {
            self.preemptible.insert(task);
        } else {
            self.preemptible.remove(&task);
        }
    }
}
