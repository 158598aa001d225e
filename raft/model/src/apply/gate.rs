//! Holds the tasks of a run at its [gate](crate::types::gate).
//!
//! Apply cannot see the history, so the leader decides whether the upstream dates are complete. A
//! complete date changes only when one of its tasks starts again, and apply sees that.

use std::sync::Arc;

use crate::apply::output::Output;
use crate::apply::propagate;
use crate::format::Feature;
use crate::state::State;
use crate::types::date::DateState;
use crate::types::effect::Event;
use crate::types::gate::{Gap, GateStatus, WatchedDates};
use crate::types::id::{Name, RunId, TaskId};
use crate::types::reason::Reason;
use crate::types::run::{Run, RunStatus, Trigger};
use crate::types::task::{TaskEnd, TaskStatus};
use crate::types::workflow::{Term, Wait};

/// Gives a new run a gate if it reads dates for which none of its tasks will wait.
pub(crate) fn install(state: &mut State, id: RunId, is_waived: bool) {
    let Some(run) = state.runs.get(&id).filter(|run| is_guarded(state, run)) else { return };
    let definition = state.definition(run.definition);
    let has_trigger = !matches!(run.trigger, Trigger::Schedule { .. })
        && definition.triggers.iter().any(|trigger| trigger.reads().is_some());
    let passes_wait = run.tasks.iter().zip(&definition.tasks).any(|(task, spec)| {
        task.end().is_some() && spec.action.wait().is_some_and(|it| it.dependencies().count() > 0)
    });
    if is_waived {
        state.set_gate(id, Some(GateStatus::Waived));
    } else if has_trigger || passes_wait {
        state.set_gate(id, Some(GateStatus::Unchecked));
    }
}

fn is_guarded(state: &State, run: &Run) -> bool {
    state.has(Feature::DateGate) && run.standing().has_date()
}

/// Watches the dates that have just satisfied the wait of a task.
pub(crate) fn watch_wait(state: &mut State, task: TaskId, wait: &Wait) {
    let Some(run) = state.runs.get(&task.run) else { return };
    let awaited = run.tasks.get(task.position()).and_then(|found| found.awaited.as_deref());
    let Some(awaited) = awaited.filter(|_| is_guarded(state, run) && !run.is_ending()) else {
        return;
    };
    let watched = wait.terms().zip(&awaited.terms).filter_map(|(term, progress)| {
        let Term::Runs(wanted) = term else { return None };
        let (from, to) = (progress.windows().first()?.from, progress.windows().last()?.to);
        Some(WatchedDates {
            workflow: wanted.workflow.clone(),
            task: wanted.task.clone(),
            from,
            to,
        })
    });
    let watched: Vec<_> = watched.collect();
    if run.gate.is_none() && !watched.is_empty() {
        state.set_gate(task.run, Some(GateStatus::Open));
    }
    if let Some(gate) = &mut state.run_mut(task.run).gate.0 {
        gate.watched.extend(watched);
    }
}

/// Makes an unchecked gate due. Call this before a task enters a queue.
pub(crate) fn before_queuing(state: &mut State, output: &mut Output, id: RunId) {
    let is_unchecked = |run: &Arc<Run>| {
        run.gate_status() == Some(&GateStatus::Unchecked) && run.status == RunStatus::Running
    };
    if state.runs.get(&id).is_some_and(is_unchecked) {
        change(state, output, id, GateStatus::Due(state.applied()));
    }
}

/// Tells the readers of a task's date that the task has started, and may change its data.
pub(crate) fn on_task_started(state: &mut State, output: &mut Output, task: TaskId) {
    if state.gates.readers.is_empty() {
        return;
    }
    let spec = state.task_definition(task).ok().filter(|spec| spec.may_write());
    let Some(name) = spec.map(|spec| spec.id.clone()) else { return };
    for (id, status) in readers(state, task.run, Some(&name)) {
        let due = GateStatus::Due(state.applied());
        match status {
            GateStatus::Open | GateStatus::Unchecked if state.ready_tasks(id).is_empty() => {
                change(state, output, id, GateStatus::Unchecked);
            }
            GateStatus::Open | GateStatus::Unchecked | GateStatus::Due(_) => {
                change(state, output, id, due);
            }
            GateStatus::Closed(_) | GateStatus::Waived => {}
        }
    }
}

/// Tells the readers that wait for a run's date that the run, or its task at `position`, has ended.
pub(crate) fn on_ended(
    state: &mut State,
    output: &mut Output,
    run: RunId,
    position: Option<usize>,
) {
    if state.gates.readers.is_empty() {
        return;
    }
    let spec = position.and_then(|at| state.task_definition(TaskId::new(run, at)).ok());
    let name = spec.map(|spec| spec.id.clone());
    for (id, status) in readers(state, run, name.as_ref()) {
        // The end of one task completes no date.
        let reads_task = |run: &Arc<Run>| {
            run.gate.as_ref().is_some_and(|it| it.watched.iter().any(|it| it.task.is_some()))
        };
        let matters = name.is_none() || state.runs.get(&id).is_some_and(reads_task);
        if matches!(status, GateStatus::Due(_))
            || matters && matches!(status, GateStatus::Closed(_))
        {
            change(state, output, id, GateStatus::Due(state.applied()));
        }
    }
}

fn readers(state: &State, writer: RunId, task: Option<&Name>) -> Vec<(RunId, GateStatus)> {
    let Some(run) = state.runs.get(&writer).filter(|run| run.standing().is_seen()) else {
        return Vec::new();
    };
    // A reader may know the task by another id.
    let task = task.filter(|_| state.definition(run.definition).task_aliases.is_empty());
    let all = state.gates.readers.get(&run.workflow).into_iter().flatten();
    let watching = all.filter(|id| **id != writer).filter_map(|&id| {
        let gate = state.runs.get(&id)?.gate.as_deref()?;
        gate.watches((&run.workflow, run.logical_time), task).then(|| (id, gate.status.clone()))
    });
    watching.collect()
}

/// Acts on the gaps that the leader has found for a due gate.
pub(crate) fn decide(state: &mut State, output: &mut Output, id: RunId, gaps: &[Gap]) {
    let Some((definition, graph)) = propagate::dag_of(state, id) else { return };
    let is_active = |state: &State| state.runs.get(&id).is_some_and(|run| run.is_gated());
    let mut status = if gaps.is_empty() { GateStatus::Open } else { GateStatus::Unchecked };
    // The date may be repaired before a held run continues.
    let (running, broken): (Vec<_>, Vec<_>) =
        gaps.iter().filter(|_| !state.is_held(id)).partition(|gap| gap.state == DateState::Running);
    let broken: Vec<_> = broken.iter().map(|gap| (gap, gap.readers(&definition, &graph))).collect();
    // A failure can make further tasks ready.
    let mut has_failed = !broken.is_empty();
    while std::mem::take(&mut has_failed) {
        for task in state.ready_tasks(id) {
            let gap = broken.iter().find(|(_, readers)| readers[task.position()]);
            let is_ready = state.task(task).is_ok_and(|found| {
                matches!(found.status, TaskStatus::Ready | TaskStatus::Deciding)
            });
            let Some((gap, _)) = gap.filter(|_| is_ready && is_active(state)) else { continue };
            let reason = Reason::upstream_date_not_complete(&gap.workflow, &gap.state, &gap.local);
            state.set_note(task, Some(&reason));
            propagate::end_task(state, output, task, TaskEnd::Failed);
            has_failed = true;
        }
    }
    let ready = if running.is_empty() { Vec::new() } else { state.ready_tasks(id) };
    let holds = |gap: &&Gap| {
        let readers = gap.readers(&definition, &graph);
        ready.iter().any(|task| readers[task.position()])
    };
    if let Some(gap) = running.into_iter().find(holds) {
        status = GateStatus::Closed(gap.clone());
    }
    if is_active(state) {
        change(state, output, id, status);
    }
}

/// Changes the status of a gate, and moves the ready tasks into or out of their queues.
pub(crate) fn change(state: &mut State, output: &mut Output, id: RunId, status: GateStatus) {
    let can_start = |state: &State| state.runs.get(&id).is_some_and(|run| run.can_start_tasks());
    let could_start = can_start(state);
    if could_start && matches!(status, GateStatus::Due(_) | GateStatus::Closed(_)) {
        state.ready_tasks(id).into_iter().for_each(|task| state.dequeue(task));
    }
    state.set_gate(id, Some(status));
    if !could_start && can_start(state) {
        state.ready_tasks(id).into_iter().for_each(|task| state.enqueue(task));
    }
    output.events.push(Event::Run(id));
}
