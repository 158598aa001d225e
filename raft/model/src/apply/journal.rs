//! Decides from its journal whether an interrupted flow may start again.

use std::collections::BTreeSet;

use crate::format::Feature;
use crate::state::State;
use crate::types::id::{Attempt, TaskId};
use crate::types::journal::{Call, Replay};
use crate::types::reason::Reason;
use crate::types::task::{Outcome, Task, TaskEnd};
use crate::types::workflow::OnLost;

/// How many functions a reason names.
const NAMED_MAX: usize = 8;

/// Returns what must happen in place of another attempt, and why. Earlier attempts have had their
/// own verdict, so only the calls of `attempt` count.
pub(super) fn obstacle(state: &State, task: TaskId, attempt: Attempt) -> Option<(OnLost, Reason)> {
    let (_, found, spec) = state.task_in_run(task).ok()?;
    let journal = found.journal.as_deref()?;
    let may_repeat = |call: &Call| call.spec.replay.is_some() || spec.retry.limit > 0;
    let named = |is_meant: &dyn Fn(&Call) -> bool| {
        functions(journal.calls.iter().filter(|call| call.attempt == attempt && is_meant(call)))
    };
    let interrupted = |wanted: OnLost| {
        let calls = named(&|call| {
            let default = if may_repeat(call) { OnLost::Retry } else { OnLost::Hold };
            call.end.is_none() && call.spec.on_lost.unwrap_or(default) == wanted
        });
        calls.map(|calls| Reason::flow_call_interrupted(&calls))
    };
    if let Some(reason) = interrupted(OnLost::Fail) {
        return Some((OnLost::Fail, reason));
    }
    let is_unrecorded = |call: &Call| {
        call.end.is_some() && call.spec.replay == Some(Replay::Reuse) && !call.is_recorded()
    };
    let undeclared = || {
        named(&|call| call.end.is_some() && !may_repeat(call))?;
        let calls = named(&|call| !may_repeat(call))?;
        Some(Reason::flow_replay_undeclared(&calls))
    };
    let reason = journal.divergence.as_ref().map(|text| Reason::flow_diverged(text));
    let reason = reason
        .or_else(|| journal.is_restored.then(Reason::flow_restored))
        .or_else(undeclared)
        .or_else(|| interrupted(OnLost::Hold))
        .or_else(|| named(&is_unrecorded).map(|calls| Reason::flow_result_missing(&calls)));
    Some((OnLost::Hold, reason?))
}

/// Like [`obstacle`], for a flow whose process has failed. Its `retry` allows a restart, but not
/// the repeat of a guarded call that was still running.
pub(super) fn obstacle_after_failure(state: &State, task: TaskId) -> Option<(OnLost, Reason)> {
    let found = state.task(task).ok().filter(|_| state.has(Feature::Steps))?;
    let is_cut = |call: &Call| {
        call.attempt == found.attempts_begun && call.end.is_none() && is_guarded(call)
    };
    let is_unsafe = found.journal.as_ref()?.is_restored || found.calls().iter().any(is_cut);
    is_unsafe.then(|| obstacle(state, task, found.attempts_begun))?
}

/// Returns why the process of a flow has not succeeded, although it has exited with 0.
pub(super) fn undone(state: &State, task: TaskId, attempt: Attempt) -> Option<String> {
    let journal =
        state.task(task).ok()?.journal.as_deref().filter(|_| state.has(Feature::Steps))?;
    // A step of an earlier attempt that the flow may pass over is cancelled.
    let is_due =
        |it: &Call| it.attempt == attempt || journal.is_open_step(it) && !it.spec.is_optional;
    let calls = functions(journal.calls.iter().filter(|it| it.end.is_none() && is_due(it)))?;
    Some(format!("the flow's process has exited before these calls ended: {calls}"))
}

fn is_guarded(call: &Call) -> bool {
    call.spec.on_lost.is_some_and(|it| it != OnLost::Retry)
}

/// Whether the author has said of a recorded call that it may be replayed or repeated.
pub(super) fn allows_restart(task: &Task) -> bool {
    let mut calls = task.journal.iter().flat_map(|journal| &journal.calls);
    calls.any(|call| call.spec.replay.is_some() || call.spec.on_lost == Some(OnLost::Retry))
}

/// Whether a stop has cut off a call whose author forbids its repeat.
pub(super) fn has_cut_guarded_call(task: &Task) -> bool {
    task.calls().iter().any(|call| {
        !call.has_succeeded() && task.end() == Some(TaskEnd::Cancelled) && is_guarded(call)
    })
}

/// Names the functions of some calls, if there are any.
fn functions<'c>(calls: impl Iterator<Item = &'c Call>) -> Option<String> {
    let mut seen = BTreeSet::new();
    let names = calls.map(|call| call.spec.function.as_str()).filter(|name| seen.insert(*name));
    let mut names: Vec<&str> = names.take(NAMED_MAX + 1).collect();
    if let Some(last) = names.get_mut(NAMED_MAX) {
        *last = "...";
    }
    (!names.is_empty()).then(|| names.join(", "))
}

/// Lets a flow start from the top, as an operator has decided. It still reuses each recorded result
/// that it asks for.
pub(super) fn release(state: &mut State, task: TaskId) {
    let Some(journal) = state.task_mut(task).journal.0.as_mut() else { return };
    (journal.divergence, journal.is_restored) = (None, false);
    journal.calls.iter_mut().for_each(|call| call.spec.is_optional = true);
    state.set_note(task, None);
}

/// Drops the results that no later attempt may use: the unhandled errors after a failure, and all results
/// after a success. If the attempt's background jobs were killed, any of its calls may lack its work.
pub(super) fn settle(state: &mut State, task: TaskId, has_succeeded: bool) {
    let found = state.task_mut(task);
    let Some(journal) = found.journal.0.as_mut() else { return };
    let unfinished = found.attempts.last().filter(|last| last.outcome == Outcome::unfinished());
    let is_unfinished = |call: &Call| unfinished.is_some_and(|last| last.attempt == call.attempt);
    journal.drop_results(|call| {
        has_succeeded || !call.outlasts_failure() || is_unfinished(call) && call.step.is_none()
    });
    state.set_note(task, None);
}
