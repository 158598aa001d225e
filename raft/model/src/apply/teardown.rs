//! The tasks that still run after their run is stopped.
//!
//! ```text
//! Running ──stop──► Stopping ──all other tasks have exited──► Ending: teardowns ──► hooks ──► Ended
//! ```
//!
//! No teardown starts beside a task that is still being killed. The workflow's `teardown_timeout`
//! bounds the phase, and so does a second cancel.

use crate::apply::output::Output;
use crate::apply::{alert, child, propagate};
use crate::format::Feature;
use crate::state::State;
use crate::types::effect::Event;
use crate::types::id::{RunId, TaskId};
use crate::types::run::{RunEnd, RunStatus, RunStop};
use crate::types::task::TaskStatus;

/// Whether a task is unfinished, and may stay so while its run is stopping.
pub(crate) fn is_spared(state: &State, task: TaskId) -> bool {
    let Ok((run, found, spec)) = state.task_in_run(task) else { return false };
    let RunStatus::Stopping(stop) = &run.status else { return false };
    found.end().is_none()
        && state.definition(run.definition).conventions.teardown_timeout.is_some()
        && spec.outlasts(stop.end())
}

/// Holds the spared tasks of a run that has just begun to stop. Running tasks continue.
pub(crate) fn hold(state: &mut State, output: &mut Output, run: RunId, spared: &[TaskId]) {
    let mut has_child = false;
    for &task in spared {
        let Ok(found) = state.task(task) else { continue };
        has_child |= found.child().is_some();
        if matches!(found.status, TaskStatus::Ready | TaskStatus::Deciding) {
            state.dequeue(task);
        }
    }
    // The stop has ended the run's pause.
    if has_child && state.runs.get(&run).is_some_and(|found| !found.is_held()) {
        child::resume(state, output, run);
    }
}

/// Starts the teardowns of a stopping run, if only they and the hooks are left.
pub(crate) fn begin_if_due(state: &mut State, output: &mut Output, id: RunId) {
    let Some(run) = state.runs.get(&id) else { return };
    let (RunStatus::Stopping(stop), definition) = (&run.status, state.definition(run.definition))
    else {
        return;
    };
    if definition.conventions.teardown_timeout.is_none() {
        return;
    }
    let (end, stop, hooks) = (stop.end(), stop.clone(), propagate::waiting_hooks(state, id).len());
    let open = run.tasks.iter().zip(&definition.tasks).filter(|(task, _)| task.end().is_none());
    let others = open.filter(|(_, spec)| !spec.outlasts(end));
    if others.take(hooks + 1).count() > hooks {
        return;
    }
    alert::run_ended(state, id, end);
    let now = state.now();
    let run = state.run_mut(id);
    run.status = RunStatus::Ending { end, stop: Some(stop) };
    (run.is_tearing_down.0, run.timed_from) = (true, now);
    // A held run is timed from when it continues.
    let can_start = run.can_start_tasks();
    if let Some(preemption) = run.preemption_mut() {
        preemption.since = now;
    }
    if let Some(pause) = &mut run.pause {
        pause.mark.at = now;
    }
    state.set_run_timeout(id);
    if can_start {
        state.ready_tasks(id).into_iter().for_each(|task| state.enqueue(task));
    }
    output.events.push(Event::Run(id));
}

/// Whether a run is in the phase, which a first cancel and a cancel of many runs leave alone.
pub(crate) fn survives_cancel(state: &State, id: RunId) -> bool {
    state.has(Feature::FirstCancels) && state.runs.get(&id).is_some_and(|run| *run.is_tearing_down)
}

/// Ends the phase early. The run's result is settled, so only an alert can report a timeout.
pub(crate) fn abandon(state: &mut State, id: RunId, why: &RunStop) {
    if why.end() == RunEnd::TimedOut {
        let mut open = state.open_tasks(id);
        open.retain(|&task| state.task_definition(task).is_ok_and(|spec| spec.hook.is_none()));
        open.into_iter().for_each(|task| alert::if_cleanup_failed(state, task));
    }
    state.run_mut(id).is_tearing_down.0 = false;
}
