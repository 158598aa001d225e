//! Reopens a failed task while its run is still active.

use std::collections::BTreeMap;

use crate::apply::output::Output;
use crate::apply::{propagate, wait};
use crate::state::trigger_rule::{self, Readiness};
use crate::state::{State, task_rules};
use crate::types::effect::Event;
use crate::types::id::TaskId;
use crate::types::run::RunStatus;
use crate::types::task::{Task, TaskEnd, TaskStatus};

/// Whether the task itself failed and its run is still active. An item under a parallelism limit
/// cannot be reopened, because another item has taken its place.
pub(crate) fn is_possible(state: &State, task: TaskId) -> bool {
    let Some(run) = state.runs.get(&task.run) else { return false };
    let has_room = run.items().is_none_or(|items| items.parallel.is_none());
    let end = run.tasks.get(task.position()).and_then(Task::end);
    let failed = end.is_some_and(|end| end.is_failure() && end != TaskEnd::UpstreamFailed);
    run.status == RunStatus::Running && has_room && failed
}

/// Reopens and restarts a task with all its retries.
pub(crate) fn restart(state: &mut State, output: &mut Output, task: TaskId) {
    reset(state, output, task);
    propagate::wake(state, output, task);
}

/// Resets a task to the point where its dependencies were met. Downstream tasks that the failure
/// blocked wait for it again. Tasks that started because of the failure continue.
pub(crate) fn reset(state: &mut State, output: &mut Output, task: TaskId) {
    let Some((definition, graph)) = propagate::dag_of(state, task.run) else { return };
    // Treat the task as if its delay had just elapsed.
    let at = state.now();
    clear_result(state, output, task, TaskStatus::Delayed { at });
    let mut opened = vec![task];
    let mut skips: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
    while let Some(before) = opened.pop() {
        for &index in graph.successors(before.position()) {
            let after = TaskId { run: task.run, index };
            let (Some(spec), Some(run)) =
                (definition.tasks.get(after.position()), state.runs.get(&task.run))
            else {
                continue;
            };
            let counts = trigger_rule::count_upstream(&definition, run, index);
            let status = TaskStatus::Waiting(counts);
            let Some(found) = run.tasks.get(after.position()) else { continue };
            let is_skipped_by = |&by: &u32| {
                let listed = || task_rules::skipped_by(&definition, run, by);
                skips.entry(by).or_insert_with(listed).binary_search(&index).is_ok()
            };
            if matches!(found.status, TaskStatus::Waiting(_)) {
                state.task_mut(after).status = status;
            } else if was_ended_by_rule(found)
                && task_rules::evaluate(&definition, run, index, counts).0 == Readiness::Wait
                && !spec.rules().skipped_by.iter().any(is_skipped_by)
                && task_rules::evaluate_early(&definition, run, index, counts).map(|it| it.0)
                    != found.end()
            {
                clear_result(state, output, after, status);
                opened.push(after);
            }
        }
    }
    // Tasks that wait for this run have seen the failure and need an update.
    wait::mark_changed(state, output, task.run);
}

/// Whether the task was ended by its trigger rule.
pub(super) fn was_ended_by_rule(task: &Task) -> bool {
    let is_by_rule = matches!(task.end(), Some(TaskEnd::UpstreamFailed | TaskEnd::Skipped));
    is_by_rule && task.ready.is_none() && task.decision.is_none() && task.origin.is_none()
}

/// Clears a task's result but keeps its attempts.
fn clear_result(state: &mut State, output: &mut Output, id: TaskId, status: TaskStatus) {
    let run = state.run_mut(id.run);
    let Some(task) = run.tasks.get_mut(id.position()) else { return };
    let Task {
        attempts, attempts_begun, children, late, held, decision, past_met, journal, ..
    } = std::mem::replace(task, Task::waiting());
    #[rustfmt::skip]
    let opened = Task {
        status, attempts, attempts_begun, children, late, held, decision, past_met, journal,
        ..Task::waiting()
    };
    *task = opened;
    run.tasks_open = run.tasks_open.saturating_add(1);
    output.events.push(Event::Task(id));
}
