//! The steps of a flow: child runs that its journal records as calls.
//!
//! A step outlives the attempt that started it, so that the next attempt can rejoin it. The flow's
//! task does not end before its steps have.

use crate::apply::output::Output;
use crate::apply::{child, propagate};
use crate::state::State;
use crate::types::effect::Event;
use crate::types::id::{RunId, TaskId};
use crate::types::journal::CallEnd;
use crate::types::reason::Reason;
use crate::types::task::{ForcedResult, Task, TaskEnd, TaskStatus};

/// Frees the slot of a running flow while it waits for a step, and takes the slot again afterwards.
pub(super) fn lend_slot(state: &mut State, output: &mut Output, task: TaskId) {
    let Ok((run, found, _)) = state.task_in_run(task) else { return };
    let Some((running, journal)) = found.running_attempt().zip(found.journal.as_deref()) else {
        return;
    };
    let waits = journal.open_steps().any(|call| call.attempt == running.attempt);
    let (worker, owner) = (running.worker, state.shares.position_of(run));
    if state.set_waiting(worker, task, owner, waits) {
        output.events.push(Event::Worker(worker));
    }
}

/// Records the result of a step's run in the journal of its flow, and wakes the flow.
pub(super) fn end(state: &mut State, output: &mut Output, id: RunId, task: TaskId) {
    let Some(run) = state.runs.get(&id) else { return };
    let Some((step, spec)) = run.tasks.first().zip(state.definition(run.definition).tasks.first())
    else {
        return;
    };
    let (is_lost, has_parts, now) =
        (step.is_unsettled(spec), !step.children.is_empty(), state.now());
    let end = if is_lost { TaskEnd::Lost } else { step.end().unwrap_or(TaskEnd::Cancelled) };
    let error = end.is_failure().then(|| {
        let cause = child::failure_cause(state, id, run).map(|it| format!(": {}", it.error));
        format!("step {} ended as {end}{}", spec.id, cause.unwrap_or_default())
    });
    let ended = CallEnd::of_step(end, step.outputs.as_ref(), error);
    let found = state.task_mut(task);
    let Some(journal) = found.journal.0.as_mut() else { return };
    let Some(at) = journal.steps.0.remove(&id) else { return };
    journal.finish(at, (now, ended), |_| true);
    let call = &mut journal.calls[at as usize];
    call.has_parts.0 = has_parts;
    (call.is_handled.0, call.spec.is_optional) = (is_lost, call.spec.is_optional && !is_lost);
    output.events.push(Event::Task(task));
    if found.status != TaskStatus::Nested {
        lend_slot(state, output, task);
    } else if journal.ending.is_none() {
        propagate::make_ready(state, output, task);
    } else if journal.steps.is_empty()
        && let Some(ForcedResult { end, outputs }) = journal.ending.0.take()
    {
        found.outputs = outputs;
        propagate::end_task(state, output, task, end);
    }
}

/// Lets a flow without a process wait for its steps, and then end as `end` or start again. Returns
/// `false` if it has no unfinished step.
pub(super) fn await_all(
    state: &mut State,
    output: &mut Output,
    task: TaskId,
    end: Option<TaskEnd>,
) -> bool {
    if !state.task(task).is_ok_and(Task::has_open_steps) {
        return false;
    }
    let found = state.task_mut(task);
    let ending = end.map(|end| ForcedResult { end, outputs: found.outputs.take() });
    let kept = &mut found.journal.0.get_or_insert_default().ending.0;
    // A success counts, even if the run is cancelled now.
    *kept = kept.take().filter(|it| it.end == TaskEnd::Succeeded && end.is_some()).or(ending);
    found.status = TaskStatus::Nested;
    output.events.push(Event::Task(task));
    if end.is_some() {
        cancel(state, output, task);
    }
    true
}

/// Cancels the unfinished steps of a flow.
pub(super) fn cancel(state: &mut State, output: &mut Output, task: TaskId) {
    let open: Vec<RunId> = state.task(task).into_iter().flat_map(Task::open_steps).collect();
    for run in open {
        propagate::cancel_run(state, output, run, &Reason::parent_run_stopped());
    }
}
