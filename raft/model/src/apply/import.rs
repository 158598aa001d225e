//! Workflows and results that come from another scheduler.

use crate::apply::output::Output;
use crate::format::Feature;
use crate::state::State;
use crate::types::effect::Event;
use crate::types::id::{Name, RunId};
use crate::types::namespace_error::NamespaceError;
use crate::types::reason::ReasonCode;
use crate::types::rejection::Rejection;
use crate::types::run::{Run, RunEnd, RunStatus, Trigger};
use crate::types::schedule::{Next, Tick, TickEnd};
use crate::types::task::{TaskEnd, TaskStatus};
use crate::types::timer::Timer;
use crate::types::workflow::Definition;

/// Refuses to store a definition over a workflow that was imported from somewhere else.
pub(crate) fn check_origin(state: &State, name: &Name, new: &Definition) -> Result<(), Rejection> {
    let (Some(new), Some(found)) = (&*new.origin, state.workflows.get(name)) else { return Ok(()) };
    let Some(stored) = &*state.definition(found.latest().1.definition).origin else {
        return Ok(());
    };
    new.check_replaces(name, stored).map_err(|reason| NamespaceError::Invalid(reason).into())
}

/// Ends an imported run before it enters the state, so that no task, hook, alert or trigger starts.
pub(crate) fn finish(run: &mut Run, definition: &Definition) {
    let Trigger::Import { succeeded, .. } = run.trigger else { return };
    for (task, spec) in run.tasks.iter_mut().zip(&definition.tasks) {
        let unlisted = if spec.disabled {
            TaskEnd::Disabled
        } else if succeeded || spec.hook.is_some() {
            TaskEnd::Skipped
        } else {
            TaskEnd::Cancelled
        };
        task.status = TaskStatus::Ended(task.end().unwrap_or(unlisted));
        (task.ended, task.origin) = (Some(run.created), None);
    }
    let end = if succeeded { RunEnd::Succeeded } else { RunEnd::Failed };
    run.status = RunStatus::Ended { end, mark: run.created, stop: None };
    (run.tasks_open, run.pause) = (0, None);
}

/// Files an imported run. A paused schedule continues after its time, so that a catch-up neither
/// repeats that time nor misses one between it and the creation of the schedule.
pub(crate) fn register(state: &mut State, output: &mut Output, id: RunId) {
    let Some(run) = state.runs.get(&id) else { return };
    let (at, mark, schedule) = (run.logical_time, run.created, run.schedule());
    if let Some(due) = run.archives_at() {
        state.set_timer(due, Timer::Retire(id));
    }
    output.events.push(Event::Run(id));
    let Some(schedule) = schedule.filter(|_| at <= mark.at) else { return };
    let may_go_back = state.has(Feature::ImportedPosition);
    state.change_schedule(&schedule, |found| {
        let Some(paused_at) = found.rests_since else { return };
        if found.cursor >= at {
            if !may_go_back || !found.ticks.is_empty() {
                return;
            }
            // The earlier times are no outage, which a plain resume could make up for.
            found.record_pause(at, paused_at);
        }
        let (end, reason_code) = (TickEnd::Fired { run: id }, ReasonCode::default());
        found.record(Tick { first: at, last: at, count: 1, end, mark, reason_code });
        found.next = Next::Unknown;
    });
}
