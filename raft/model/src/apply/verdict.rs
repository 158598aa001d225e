//! Judges a task by those around it: whether it may start, and whether its failure is handled.

use crate::format::Feature;
use crate::state::trigger_rule::{self, Readiness};
use crate::state::{State, StoredDefinition, task_rules};
use crate::types::id::TaskId;
use crate::types::run::Run;
use crate::types::task::{Task, TaskEnd, UpstreamCounts};
use crate::types::workflow::Definition;

/// Evaluates all rules of a task, and records which one keeps it from ever starting.
pub(super) fn evaluate_with_note(
    state: &mut State,
    definition: &Definition,
    task: TaskId,
    counts: UpstreamCounts,
) -> Readiness {
    let Some(run) = state.runs.get(&task.run) else { return Readiness::Wait };
    let (readiness, reason) = match task_rules::evaluate_early(definition, run, task.index, counts)
    {
        Some((end, reason)) => (Readiness::Never(end), reason),
        None => task_rules::evaluate(definition, run, task.index, counts),
    };
    if reason.is_some() {
        state.set_note(task, reason.as_ref());
        return readiness;
    }
    let is_chosen = readiness == Readiness::Never(TaskEnd::Skipped)
        && state.has(Feature::ChosenTargets)
        && definition
            .tasks
            .get(task.position())
            .is_some_and(|it| trigger_rule::is_chosen(it, counts));
    if is_chosen { Readiness::Ready } else { readiness }
}

/// Returns the unhandled failures among `tasks`.
pub(super) fn unhandled_failures(
    stored: &StoredDefinition,
    run: &Run,
    tasks: impl Iterator<Item = u32>,
) -> impl Iterator<Item = u32> {
    tasks.filter(|&at| {
        let end = run.tasks.get(at as usize).and_then(Task::end).filter(|end| end.is_failure());
        end.is_some_and(|end| {
            !trigger_rule::is_handled(&stored.definition, &stored.graph, run, at, end)
        })
    })
}
