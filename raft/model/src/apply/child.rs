//! Child runs, which execute a sub-workflow task or the items of a `for_each` task.
//!
//! A child is an ordinary run. This module links it to its parent: the task waits for the child,
//! and stopping or pausing the parent run propagates to the child.

use crate::apply::output::Output;
use crate::apply::{attempt, concurrency, gate, intervention, journal, propagate, step};
use crate::format::{Feature, Since};
use crate::state::State;
use crate::types::child::{COLLECTED_BYTES_MAX, Child, Items, OnceOnly, Parent};
use crate::types::concurrency::DateOptions;
use crate::types::effect::Event;
use crate::types::failure::FailedTask;
use crate::types::id::{Json, LogIndex, Name, RunId, TaskId};
use crate::types::intervention::{Pause, PauseScope};
use crate::types::reason::Reason;
use crate::types::received::Received;
use crate::types::run::{Run, RunEnd, RunStatus};
use crate::types::task::{ForcedResult, OUTPUT_BYTES_MAX, Task, TaskEnd, TaskStatus};
use crate::types::timer::Timer;
use crate::types::workflow::Definition;

/// Starts a child run as the next attempt of a task, which must already be dequeued.
pub(crate) fn begin(state: &mut State, output: &mut Output, id: RunId, run: Run, of: Parent) {
    let begun = state.stamp();
    let Parent { task, attempt, is_awaited, .. } = of;
    state.set_note(task, None);
    let found = state.task_mut(task);
    found.attempts_begun = attempt;
    found.origin = None;
    found.children.push(Child {
        attempt,
        run: id,
        begun,
        ended: None,
        ruling: None,
        cause: Since(None),
        received: Since(None),
        once_only: Since(None),
    });
    if is_awaited {
        found.status = TaskStatus::Nested;
        output.events.push(Event::Task(task));
    } else {
        propagate::end_task(state, output, task, TaskEnd::Succeeded);
    }
    gate::on_task_started(state, output, task);
    let run = Run { parent: Some(Box::new(of)), ..run };
    propagate::create_run(state, output, id, run, (DateOptions::default(), None));
}

/// Passes the result of a child run to the task that waits for it.
pub(crate) fn end(state: &mut State, output: &mut Output, id: RunId, end: RunEnd) {
    let Some(run) = state.runs.get(&id).filter(|run| run.is_awaited()) else { return };
    let Some(parent) = &run.parent else { return };
    let (task, is_sub_workflow) = (parent.task, parent.items.is_none());
    if run.is_step() {
        return step::end(state, output, id, task);
    }
    let definition = state.definition(run.definition);
    let collected = (!is_sub_workflow && end == RunEnd::Succeeded).then(|| collect_outputs(run));
    let has_items = !is_sub_workflow && state.has(Feature::CompleteDates);
    let items = has_items.then(|| item_results(run));
    let has_outputs = !definition.outputs.is_empty();
    let (mut why, retires_at) = (summary(state, run, end), run.archives_at());
    let mut cause = failure_cause(state, id, run).filter(|_| end == RunEnd::Failed);
    if *parent.is_foreign && end == RunEnd::Failed {
        // The tasks of the run and their errors are private to its namespace.
        (why, cause) = (Some(Reason::awaited_run_did_not_succeed(&id, &run.workflow)), None);
    }
    let (received, once_only) = (received_by(run), once_only(state, run, end));
    let stamp = state.stamp();
    let found = state.task_mut(task);
    let mut forced = None;
    if let Some(child) = found.children.last_mut() {
        child.ended = Some((end, stamp));
        child.cause = Since(cause.map(Box::new));
        (child.received.0, child.once_only.0) = (received, once_only);
        forced = child.ruling.take();
    }
    if let Some(ForcedResult { end, outputs }) = forced.filter(|_| end != RunEnd::Succeeded) {
        found.outputs = outputs;
        propagate::end_task(state, output, task, end);
        return;
    }
    state.set_note(task, why.as_ref());
    if let Some(end) = items.and_then(|items| record_items(state, task, items, end)) {
        return propagate::end_task(state, output, task, end);
    }
    match end {
        RunEnd::Succeeded if has_outputs => {
            // Keep the run live until the leader has evaluated its outputs.
            if let Some(at) = retires_at {
                state.unset_timer(at, Timer::Retire(id));
            }
            state.enqueue(task);
            output.events.push(Event::Task(task));
        }
        RunEnd::Succeeded => succeed(state, output, task, collected, COLLECTED_BYTES_MAX),
        RunEnd::Failed | RunEnd::TimedOut if once_only.is_some_and(|it| it.is_lost) => {
            fail_without_retry(state, output, task, end);
        }
        RunEnd::Failed | RunEnd::TimedOut if once_only.is_some_and(|it| *it.is_spent) => {
            propagate::end_task(state, output, task, failure_of(end));
        }
        // Items have their own retries, and a cancelled run should not be retried.
        RunEnd::Failed if is_sub_workflow => {
            attempt::retry_or_fail(state, output, task, TaskEnd::Failed)
        }
        RunEnd::TimedOut => attempt::retry_or_fail(state, output, task, TaskEnd::TimedOut),
        RunEnd::Failed | RunEnd::Cancelled => {
            propagate::end_task(state, output, task, TaskEnd::Failed);
        }
    }
}

/// Returns the settings that the finished work of a run received. The settings of another
/// namespace are private.
fn received_by(run: &Run) -> Option<Box<Received>> {
    run.owning_parent()?;
    let done =
        |task: &&Task| !task.children.is_empty() || !task.end().is_some_and(TaskEnd::is_failure);
    Received::of_all(run.tasks.iter().filter(done).flat_map(Task::all_received))
}

/// Describes the work of a finished run that a retry of its parent task must not repeat.
fn once_only(state: &State, run: &Run, end: RunEnd) -> Option<OnceOnly> {
    if !state.has(Feature::OnceOnlyWork) {
        return None;
    }
    let tasks = || run.tasks.iter().zip(&state.definition(run.definition).tasks);
    let is_lost = tasks().any(|(task, spec)| {
        if state.has(Feature::Steps) { task.is_unsettled(spec) } else { task.is_lost(spec) }
    });
    let has_any = tasks().any(|(task, spec)| {
        let has_begun = task.attempts_begun.0 > 0 || task.origin.is_some();
        // A reused loop or call may stand for such work in an earlier run.
        let may_hold = task.origin.is_some() && spec.can_reuse_results();
        (has_begun && spec.declares_once()) || may_hold || task.once_only().is_some()
    });
    // The timeout came too late to stop any work.
    let is_complete = end == RunEnd::TimedOut
        && !tasks().any(|(task, _)| task.end().is_none_or(TaskEnd::is_failure));
    let is_spent = tasks().any(|(task, spec)| {
        let outcome = task.attempts.last().map(|last| &last.outcome);
        let inner = task.children.last().and_then(|child| *child.once_only);
        task.end().is_some_and(TaskEnd::is_failure)
            && (spec.is_spent_by(outcome, state.cluster_version())
                || state.has(Feature::Completion) && journal::has_cut_guarded_call(task)
                || inner.is_some_and(|it| *it.is_spent))
    });
    let found = OnceOnly { version: run.version, is_lost, is_spent: Since(is_spent) };
    (is_lost || is_spent || has_any || is_complete).then_some(found)
}

fn fail_without_retry(state: &mut State, output: &mut Output, task: TaskId, end: RunEnd) {
    if state.task_definition(task).is_ok_and(|it| it.retry.limit > 0 && it.for_each.is_none()) {
        state.set_note(task, Some(&Reason::child_outcome_unknown()));
    }
    propagate::end_task(state, output, task, failure_of(end));
}

fn failure_of(end: RunEnd) -> TaskEnd {
    if end == RunEnd::TimedOut { TaskEnd::TimedOut } else { TaskEnd::Failed }
}

/// Returns the results of a loop's items, and how many items have outputs.
fn item_results(run: &Run) -> (Box<[TaskEnd]>, u32) {
    let outputs = run.tasks.iter().filter_map(|item| item.outputs.as_ref());
    let with_outputs = outputs.map(|outputs| u32::from(outputs.as_str() != "{}")).sum();
    (run.tasks.iter().filter_map(Task::end).collect(), with_outputs)
}

/// Stores the results of a loop's items. Returns the loop's result if it differs from that of the
/// child run.
fn record_items(
    state: &mut State,
    task: TaskId,
    (ends, with_outputs): (Box<[TaskEnd]>, u32),
    end: RunEnd,
) -> Option<TaskEnd> {
    let skips = state.task_definition(task).ok()?.rules().skips_if_empty
        && ends.iter().all(|&end| end == TaskEnd::Skipped);
    let mut failures = ends.iter().filter(|end| end.is_failure()).peekable();
    if failures.peek().is_none() && end != RunEnd::Succeeded {
        return None;
    }
    let is_blocked = end == RunEnd::Failed && failures.all(|&end| end == TaskEnd::UpstreamFailed);
    let found = state.task_mut(task);
    (found.item_ends.0, found.items_with_outputs.0) = (ends, with_outputs);
    if skips {
        state.set_note(task, Some(&Reason::loop_empty()));
        Some(TaskEnd::Skipped)
    } else if is_blocked {
        state.set_note(task, None);
        Some(TaskEnd::UpstreamFailed)
    } else {
        None
    }
}

/// Completes a task with the evaluated outputs of its child run.
pub(crate) fn take_outputs(state: &mut State, output: &mut Output, task: TaskId, outputs: Json) {
    state.dequeue(task);
    let child = state.task(task).ok().and_then(|found| found.child()).map(|child| child.run);
    let run = child.and_then(|id| Some((id, state.runs.get(&id)?.archives_at()?)));
    if let Some((id, at)) = run {
        state.set_timer(at, Timer::Retire(id));
    }
    let bytes_max =
        state.runs.get(&task.run).map_or(OUTPUT_BYTES_MAX, |run| run.output_bytes_max());
    succeed(state, output, task, Some(outputs), bytes_max);
}

fn succeed(
    state: &mut State,
    output: &mut Output,
    task: TaskId,
    outputs: Option<Json>,
    bytes_max: usize,
) {
    let bytes = outputs.as_ref().map_or(0, |outputs| outputs.as_str().len());
    if bytes > bytes_max {
        let reason = Reason::child_outputs_too_large(bytes as u64, bytes_max as u64);
        state.set_note(task, Some(&reason));
        state.task_mut(task).item_ends = Since::default();
        propagate::end_task(state, output, task, TaskEnd::Failed);
        return;
    }
    state.task_mut(task).outputs = outputs;
    propagate::end_task(state, output, task, TaskEnd::Succeeded);
}

/// Collects the outputs of a run's tasks into a list, in task order.
fn collect_outputs(run: &Run) -> Json {
    let empty = Json::new(&serde_json::Value::Object(serde_json::Map::new()));
    Json::list(run.tasks.iter().map(|task| task.outputs.as_ref().unwrap_or(&empty)))
}

/// Returns the tasks that made a run fail, without those that only followed from a failure. Empty
/// before format 3, which introduced the distinction.
fn causes<'a>(state: &'a State, run: &'a Run) -> Vec<(&'a Name, &'a Task)> {
    if !state.has(Feature::FailureCauses) {
        return Vec::new();
    }
    let stored = state.stored(run.definition);
    let failed = super::verdict::unhandled_failures(stored, run, (0..).take(run.tasks.len()));
    let named = failed.filter_map(|at| {
        Some((&stored.definition.tasks.get(at as usize)?.id, run.tasks.get(at as usize)?))
    });
    let follows =
        |task: &Task| matches!(task.end(), Some(TaskEnd::UpstreamFailed | TaskEnd::Cancelled));
    named.filter(|(_, task)| !follows(task)).collect()
}

/// Describes the first task that made a run fail.
pub(crate) fn failure_cause(state: &State, id: RunId, run: &Run) -> Option<FailedTask> {
    causes(state, run).first().map(|(name, task)| FailedTask::of(id, name, task))
}

/// Explains why a run did not succeed, for the parent task's note or a failure alert.
pub(crate) fn summary(state: &State, run: &Run, end: RunEnd) -> Option<Reason> {
    let failed = if end == RunEnd::Failed { causes(state, run) } else { Vec::new() };
    match &failed[..] {
        [] => failure_summary(run, state.definition(run.definition), end),
        [(only, _)] => Some(Reason::task_failed(only)),
        [(first, _), more @ ..] => Some(Reason::tasks_failed(first, more.len() as u64)),
    }
}

/// Like [`summary`], for a run without known [`causes`].
fn failure_summary(run: &Run, definition: &Definition, end: RunEnd) -> Option<Reason> {
    let ended = |matches_end: fn(TaskEnd) -> bool| {
        let tasks = run.tasks.iter().zip(&definition.tasks);
        tasks.filter(move |(task, _)| task.end().is_some_and(matches_end)).map(|(_, spec)| &spec.id)
    };
    // A task that failed is more informative than one that was cancelled as a result.
    let failed = || ended(|end| end.is_failure() && end != TaskEnd::Cancelled);
    match end {
        RunEnd::Succeeded => None,
        RunEnd::Failed => Some(match (failed().next(), failed().count()) {
            (Some(first), 1) => Reason::task_failed(first),
            (Some(first), count) => Reason::tasks_failed(first, count as u64 - 1),
            (None, _) => {
                let killed = ended(|end| end == TaskEnd::Cancelled).next()?;
                Reason::task_killed(killed)
            }
        }),
        RunEnd::TimedOut => Some(Reason::child_timed_out()),
        RunEnd::Cancelled => Some(Reason::child_cancelled()),
    }
}

/// Forces a task's result once its child run has stopped. If the child succeeds first, the success
/// counts.
pub(crate) fn force_result(
    state: &mut State,
    output: &mut Output,
    task: TaskId,
    forced: ForcedResult,
) {
    if let Some(child) = state.task_mut(task).children.last_mut() {
        child.ruling = Some(forced);
    }
    stop(state, output, task);
}

/// Counts an item that ends before it was admitted under a parallelism limit.
pub(crate) fn count_skipped_item(state: &mut State, task: TaskId) {
    let waits = |found: &Task| matches!(found.status, TaskStatus::Waiting(_));
    if state.task(task).is_ok_and(waits)
        && let Some(items) = items_mut(state, task.run)
    {
        items.passed_over = items.passed_over.saturating_add(1);
    }
}

fn items_mut(state: &mut State, run: RunId) -> Option<&mut Items> {
    state.runs.get(&run)?.items()?.parallel?;
    state.run_mut(run).parent.as_mut()?.items.as_mut()
}

/// Stops the child run that a task waits for. The task then ends as cancelled, unless another
/// result was forced or the child has already succeeded.
pub(crate) fn stop(state: &mut State, output: &mut Output, task: TaskId) {
    let Some(child) = state.task(task).ok().and_then(|found| found.child()) else { return };
    let reason = match child.ruling {
        Some(_) => Reason::parent_task_ended(),
        None => Reason::parent_run_stopped(),
    };
    let id = child.run;
    if let Some(child) = state.task_mut(task).children.last_mut()
        && child.ended.is_none()
    {
        child.ruling.get_or_insert(ForcedResult { end: TaskEnd::Cancelled, outputs: None });
    }
    // Its teardowns have a time limit of their own.
    if !state.runs.get(&id).is_some_and(|run| *run.is_tearing_down) {
        propagate::cancel_run(state, output, id, &reason);
    }
}

/// Pauses the awaited child runs of a run.
pub(crate) fn pause(state: &mut State, output: &mut Output, run: RunId, pause: &Pause) {
    for child in state.children_of(run) {
        let Some(found) = state.runs.get(&child) else { continue };
        if found.is_ending() || found.has_ended() {
            continue;
        }
        if found.pause.is_some() {
            // Its own child runs may have been resumed individually.
            self::pause(state, output, child, pause);
        } else {
            let (scope, stamp) = (PauseScope::Parent, state.stamp());
            let pause = Pause { scope, mark: stamp, ..pause.clone() };
            intervention::pause_run(state, output, child, pause);
        }
    }
}

/// Resumes the child runs that were paused with a run.
pub(crate) fn resume(state: &mut State, output: &mut Output, run: RunId) {
    for child in state.children_of(run) {
        // The child may have given up its place and be waiting for its parent to resume.
        concurrency::reindex(state, output, child);
        let Some(found) = state.runs.get(&child) else { continue };
        let Some(pause) = found.pause.as_ref().filter(|pause| pause.scope == PauseScope::Parent)
        else {
            resume_descendants(state, output, child);
            continue;
        };
        let workflow = state.workflows.get(&found.workflow).filter(|_| found.items().is_none());
        let of_workflow = workflow.and_then(|workflow| workflow.pause.clone());
        match of_workflow.filter(|workflow_pause| {
            workflow_pause.mark.index > pause.mark.index && !found.is_ending()
        }) {
            // The child's workflow was paused in the meantime.
            Some(workflow_pause) => intervention::pause_run(state, output, child, workflow_pause),
            None => intervention::resume_run(state, output, child),
        }
    }
}

/// Resumes descendants that were paused with an ancestor of `run` instead of with `run` itself.
/// They had been resumed individually, or are running cleanup hooks.
pub(crate) fn resume_descendants(state: &mut State, output: &mut Output, run: RunId) {
    let pause = state.runs.get(&run).and_then(|found| found.pause.as_ref());
    let since = pause.map_or(LogIndex(0), |pause| pause.mark.index);
    for child in state.children_of(run) {
        let Some(found) = state.runs.get(&child) else { continue };
        let held = found.pause.as_ref().filter(|pause| pause.scope == PauseScope::Parent);
        if held.is_some_and(|pause| pause.mark.index > since || found.is_ending()) {
            intervention::resume_run(state, output, child);
        } else {
            concurrency::reindex(state, output, child);
            resume_descendants(state, output, child);
        }
    }
}

/// Starts waiting items in order, up to the run's parallelism limit.
pub(crate) fn admit_items(
    state: &mut State,
    output: &mut Output,
    definition: &Definition,
    id: RunId,
) {
    loop {
        let Some(run) = state.runs.get(&id).filter(|run| run.status == RunStatus::Running) else {
            return;
        };
        let Some(&Items { parallel: Some(parallel), let_in, passed_over, .. }) = run.items() else {
            return;
        };
        let next = let_in as usize;
        let (Some(spec), Some(task)) = (definition.tasks.get(next), run.tasks.get(next)) else {
            return;
        };
        let is_finished = task.end().is_some();
        let finished = run.tasks.len().saturating_sub(run.tasks_open as usize);
        let active = let_in.saturating_add(passed_over) as usize;
        let active = active.saturating_sub(finished);
        if !is_finished && active >= parallel as usize {
            return;
        }
        if let Some(items) = items_mut(state, id) {
            items.let_in += 1;
            items.passed_over -= u32::from(is_finished);
        }
        if !is_finished {
            propagate::start_task(state, output, TaskId::new(id, next), spec);
        }
    }
}
