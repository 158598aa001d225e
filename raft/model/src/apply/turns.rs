//! Passes the [turn](crate::state::turns) from run to run.
//!
//! Commands know nothing of this. After each of them, [`settle`] visits the runs that have events.

use std::collections::BTreeSet;

use crate::apply::output::Output;
use crate::apply::{concurrency, intervention, quota};
use crate::format::Feature;
use crate::state::State;
use crate::state::turns::{LineKey, Move, is_busy, is_stalled, line_key, next_move};
use crate::types::effect::Event;
use crate::types::id::{Name, RunId, TaskId};
use crate::types::run::{Run, RunStatus};
use crate::types::turn::TurnState;
use crate::types::workflow::OnConflict;

/// Puts an unfinished run under the rule of its workflow's latest version, so that versions do not
/// overlap either. `earlier` is the line of the run that it repeats. Returns `false` if the run
/// has nothing to do with turns.
pub(crate) fn enroll(state: &mut State, id: RunId, earlier: Option<&Name>) -> bool {
    let run = &state.runs[&id];
    let own = state.definition(run.definition);
    if !own.is_own_start(&run.trigger) || !state.has(Feature::Turns) {
        return false;
    }
    let latest = state.latest_definition(&run.workflow).unwrap_or(own);
    // A limit with a key cannot count a run that has no key.
    let limit = latest.concurrency.as_ref().filter(|it| it.key.is_none());
    let limit =
        limit.map(|it| if it.on_conflict == OnConflict::Allow { u32::MAX } else { it.limit });
    if !latest.takes_turns() && !own.takes_turns() && run.turn_state.is_none() {
        return false;
    }
    if limit.is_some() && run.status == RunStatus::Queued {
        state.leave_line(id);
        let run = state.run_mut(id);
        (run.turn_state.0, run.turn_wait.0) = (None, None);
        concurrency::set_raised_limit(state, id, limit);
    } else if limit.is_none() && run.turn_state.is_none() {
        let (line, tree) = (latest.line_of(run, earlier), state.tree_of(id));
        let has_begun = |id: &RunId| {
            let run = &state.runs[id];
            let mut tasks = run.tasks.iter().zip(&state.definition(run.definition).tasks);
            tasks.any(|(task, spec)| spec.may_write() && task.attempts_begun.0 > 0)
        };
        // A run that was at work before the rule came finishes beside the others.
        let has_worked = run.status != RunStatus::Queued && tree.iter().any(has_begun);
        let is_holder = has_worked && !run.is_held() || tree.iter().any(|&id| is_busy(state, id));
        state.run_mut(id).turn_state.0 = Some(TurnState { line, is_holder, has_worked });
        concurrency::set_raised_limit(state, id, None);
        state.file_in_line(id);
    }
    true
}

/// Applies the rule of a workflow's new version to its unfinished runs.
pub(crate) fn enroll_all(state: &mut State, output: &mut Output, workflow: &Name) {
    let open = state.runs_of(workflow.as_str()).filter(|(_, run)| !run.has_ended());
    for id in open.map(|(id, _)| id).collect::<Vec<_>>() {
        let before = line_key(&state.runs[&id]);
        if enroll(state, id, None) {
            concurrency::reindex(state, output, id);
            output.events.push(Event::Run(id));
            output.changed_lines.extend(before);
        }
    }
}

/// Notes that a task has started which may write.
pub(crate) fn on_task_started(state: &mut State, task: TaskId) {
    let Some((owner, run)) = state.turn_owner(task.run) else { return };
    let writes = |task| state.task_definition(task).is_ok_and(|spec| spec.may_write());
    let calls = || state.self_and_ancestors(task.run).filter_map(|(_, run)| run.parent.as_ref());
    if run.turn_state.as_ref().is_some_and(|it| !it.has_worked)
        && writes(task)
        && calls().all(|parent| writes(parent.task))
    {
        change(state, owner, |it| it.has_worked = true);
    }
}

fn change(state: &mut State, id: RunId, change: impl FnOnce(&mut TurnState)) {
    if let Some(turn) = &mut state.run_mut(id).turn_state.0 {
        change(turn);
    }
}

/// Files the runs that have changed, and makes one move in each of their lines. Returns `false` if
/// nothing has changed.
pub(crate) fn settle(state: &mut State, output: &mut Output) -> bool {
    let seen = std::mem::replace(&mut output.events_seen, output.events.len());
    let changed = output.events[seen..].iter().filter_map(|event| {
        let (Event::Run(run) | Event::Task(TaskId { run, .. })) = *event else { return None };
        Some(state.turn_owner(run)?.0)
    });
    let mut lines = std::mem::take(&mut output.changed_lines);
    for id in changed.collect::<BTreeSet<_>>() {
        if state.lacks_turn(id) {
            set_waiting(state, output, id, state.wants_turn(id));
        }
        state.file_in_line(id);
        lines.extend(line_key(&state.runs[&id]));
    }
    for key in &lines {
        advance(state, output, key);
    }
    !lines.is_empty()
}

/// Looks at the holders that wait for other runs. Returns whether one of them has yielded.
pub(crate) fn release_stalled(state: &mut State, output: &mut Output) -> bool {
    let before = output.events.len();
    for key in state.turns.stalled.clone() {
        advance(state, output, &key);
        concurrency::settle(state, output);
    }
    output.events.len() > before
}

/// Makes the next move of a line. Its event brings [`settle`] back for the one after it.
fn advance(state: &mut State, output: &mut Output, key: &LineKey) {
    match next_move(state, key) {
        Some(Move::Grant(id)) => grant(state, output, id),
        Some(Move::Yield(id)) => {
            change(state, id, |it| it.is_holder = false);
            parked_tasks(state, id).into_iter().for_each(|task| state.dequeue(task));
            output.events.push(Event::Run(id));
        }
        Some(Move::Hurry(id, priority)) => intervention::prioritize(state, output, id, priority),
        None if is_stalled(state, key) => _ = state.turns.0.stalled.insert(key.clone()),
        None => _ = state.turns.0.stalled.remove(key),
    }
}

fn grant(state: &mut State, output: &mut Output, id: RunId) {
    if quota::is_reached(state, output, id) {
        return quota::set_waiting(state, output, id, true);
    }
    let parked = parked_tasks(state, id);
    change(state, id, |it| it.is_holder = true);
    set_waiting(state, output, id, false);
    parked.into_iter().for_each(|task| state.enqueue(task));
    output.events.push(Event::Run(id));
    if state.runs[&id].status == RunStatus::Queued {
        concurrency::activate(state, output, id);
    }
}

/// Returns the tasks of a run and its child runs that would be in the queue if it had the turn.
fn parked_tasks(state: &State, id: RunId) -> Vec<TaskId> {
    let going = state.tree_of(id).into_iter().filter(|id| state.runs[id].can_start_tasks());
    going.flat_map(|id| state.ready_tasks(id)).filter(|&task| state.awaits_turn(task)).collect()
}

/// Marks a run and its child runs as waiting or not. The wait does not count toward their timeouts.
fn set_waiting(state: &mut State, output: &mut Output, owner: RunId, waits: bool) {
    let now = state.now();
    let is_wrong =
        |run: &Run| run.waits_for_turn() != (waits && !run.is_held() && !run.has_ended());
    for id in state.tree_of(owner) {
        if !is_wrong(&state.runs[&id]) {
            continue;
        }
        state.unset_run_timeout(id);
        let run = state.run_mut(id);
        if let Some(since) = run.turn_wait.0.take() {
            run.timed_from = run.timed_from.after(now.since(since.max(run.timed_from)));
        } else {
            run.turn_wait.0 = Some(now);
        }
        state.set_run_timeout(id);
        output.events.push(Event::Run(id));
    }
}
