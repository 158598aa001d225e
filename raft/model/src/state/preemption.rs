//! Queries that decide whether a run or an attempt can be preempted.

use crate::format::Feature;
use crate::state::State;
use crate::state::concurrency::limit_of;
use crate::types::id::{RunId, TaskId};
use crate::types::run::{Run, RunStatus};
use crate::types::task::TaskEnd;
use crate::types::workflow::TaskDefinition;

pub(crate) fn is_restartable(state: &State, task: TaskId) -> bool {
    state.task_definition(task).is_ok_and(|spec| may_restart(state, task.run, spec))
}

/// An older definition does not show whether its author allowed preemption, so it has none.
fn may_restart(state: &State, run: RunId, spec: &TaskDefinition) -> bool {
    !spec.declares_once()
        && !spec.conduct.refuses_preemption
        && !(state.has(Feature::OneLanguage) && is_older(state, run))
}

/// The items of a `for_each` follow the run that has the task.
fn is_older(state: &State, id: RunId) -> bool {
    state.runs.get(&id).is_some_and(|run| match &run.parent {
        Some(parent) if parent.items.is_some() => is_older(state, parent.task.run),
        Some(_) | None => state.definition(run.definition).is_older(),
    })
}

/// Whether a run is ending and is not held.
pub(crate) fn is_cleaning_up(state: &State, id: RunId) -> bool {
    state.runs.get(&id).is_some_and(|run| run.is_ending() && !run.is_held())
}

/// Whether a run that started as preemptible still yields its place. A run that is held under a
/// preempted ancestor always does, because the ancestor may be waiting for the other runs.
pub(crate) fn yields_place(state: &State, id: RunId) -> bool {
    state.runs.get(&id).is_some_and(|run| {
        let is_held_with_another = run.is_held() && state.is_within_preempted(id);
        // The lender would hand the place back at once, so apply would never end.
        let is_lent = run.turn.as_ref().is_some_and(|turn| *turn.has_lent_place);
        let is_low = run.status == RunStatus::Running && run.is_preemptible() && !is_lent;
        is_held_with_another || is_low && !keeps_place(state, id)
    })
}

/// Whether a run or a descendant has a limit of 1 and work that it would not repeat. Another run
/// between its tasks could overwrite what they pass to each other.
pub(crate) fn keeps_place(state: &State, id: RunId) -> bool {
    state.has(Feature::KeptPlaces)
        && (limit_of(state, id) == 1 && has_lasting_work(state, id)
            || state.children_of(id).into_iter().any(|child| keeps_place(state, child)))
}

fn has_lasting_work(state: &State, id: RunId) -> bool {
    let Some(run) = state.runs.get(&id) else { return false };
    run.tasks.iter().zip(&state.definition(run.definition).tasks).any(|(task, spec)| {
        let lasts = task.end() == Some(TaskEnd::Succeeded) || !may_restart(state, id, spec);
        let mut children = task.children.iter();
        (spec.may_write() && task.attempts_begun.0 > 0 && lasts)
            || children.any(|child| child.ended.is_some() || has_lasting_work(state, child.run))
    })
}

/// Whether a run could give up its place promptly: neither it nor a descendant is cleaning up.
pub(crate) fn can_yield_promptly(state: &State, id: RunId) -> bool {
    !is_cleaning_up(state, id)
        && state.children_of(id).into_iter().all(|child| can_yield_promptly(state, child))
}

/// Whether a run or a descendant has work that is running or about to run.
pub(crate) fn has_running_work(state: &State, id: RunId) -> bool {
    let mut children = state.children_of(id).into_iter();
    !state.running_tasks(id).is_empty()
        || children.any(|child| is_cleaning_up(state, child) || has_running_work(state, child))
}

impl State {
    /// Whether the run is suspended because an ancestor is preempted. The hooks of a run that was
    /// already ending continue.
    pub(crate) fn is_within_preempted(&self, run: RunId) -> bool {
        let mut ancestor = self.self_and_ancestors(run).skip(1).map(|(_, ancestor)| ancestor);
        let is_cleaning_up = |ancestor: &Run| ancestor.is_ending() && ancestor.pause.is_none();
        let decisive =
            ancestor.find(|ancestor| ancestor.preemption().is_some() || is_cleaning_up(ancestor));
        decisive.is_some_and(|ancestor| ancestor.preemption().is_some())
    }
}
