//! Applies the result of an attempt that was declared lost.
//!
//! The result decides the task, unless something has acted on the loss: a later attempt, an
//! operator who ended the task, or a downstream task that started. It is then only kept with the
//! attempt. A run that is stopping or has ended keeps its own result, because hooks, alerts and
//! triggers have seen that. A rerun reuses the task.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::apply::command::report_task::{bounded, record_files};
use crate::apply::output::Output;
use crate::apply::{attempt, propagate, reopen, reschedule, wait};
use crate::format::{Feature, FormatVersion, Since};
use crate::state::State;
use crate::types::effect::Event;
use crate::types::id::{DurationMs, TaskId};
use crate::types::late_result::{LateReport, LateResult};
use crate::types::reason::ReasonCode;
use crate::types::rejection::Rejection;
use crate::types::run::{ArchivedRun, Run};
use crate::types::task::{ManualAction, Outcome, Task, TaskEnd, TaskStatus};
use crate::types::workflow::{Definition, Graph, OnLost};

/// The effect of a late report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    /// The attempt stays lost, and the result is kept beside it.
    Note,
    /// The attempt has failed, but a timeout, a cancel or an operator has chosen the next step.
    Attempt,
    /// The result decides the task.
    Task(TaskEnd),
    /// The task starts again after this delay, if its run can still start it.
    Later(DurationMs),
}

/// Whether this cluster accepts the outcome late. Other outcomes say no more than "lost".
pub(super) fn is_result(state: &State, outcome: &Outcome) -> bool {
    state.has(Feature::LateResults)
        && match outcome {
            Outcome::Succeeded { .. }
            | Outcome::Exited { .. }
            | Outcome::Skipped(_)
            | Outcome::Rescheduled(_)
            | Outcome::Signalled { .. }
            | Outcome::Broken { .. } => true,
            Outcome::Stopped | Outcome::Returned | Outcome::Lost | Outcome::Preempted => false,
        }
}

/// Applies a late report to a live run, or passes it on to the history.
pub(super) fn accept(
    state: &mut State,
    output: &mut Output,
    report: LateReport,
) -> Result<(), Rejection> {
    let LateReport { task, attempt, mark, .. } = report;
    let Some(run) = state.runs.get(&task.run) else {
        output.late_reports.push(report);
        wait::on_history_changed(state, task.run);
        return Ok(());
    };
    let (found, stored) = (state.task(task)?, state.stored(run.definition));
    let late = Late::of(run, &stored.definition, &stored.graph, &report)
        .ok_or(Rejection::StaleAttempt { task, attempt, current: found.attempts_begun })?;
    let can_continue = found.end().is_none() || reopen::is_possible(state, task);
    output.events.push(Event::Task(task));
    let change = late.change;
    if !can_continue || matches!(change, Change::Note | Change::Attempt) {
        late.write(state.task_mut(task), &report);
        wait::mark_changed(state, output, task.run);
        return Ok(());
    }
    undo_loss(state, output, task);
    let found = state.task_mut(task);
    found.attempts[late.position].ended = mark;
    late.write(found, &report);
    match change {
        Change::Task(end) if end.is_failure() => attempt::retry_or_fail(state, output, task, end),
        Change::Task(end) => propagate::end_task(state, output, task, end),
        Change::Later(after) => reschedule::delay(state, output, task, after),
        Change::Note | Change::Attempt => {}
    }
    Ok(())
}

/// Takes a task out of the queue, or reopens it with the retries that it had left.
fn undo_loss(state: &mut State, output: &mut Output, task: TaskId) {
    let found = state.task_mut(task);
    if found.end().is_none() {
        propagate::withdraw(state, output, task);
        return;
    }
    let kept = (found.ready, found.failures, found.losses, found.saved_state.0.take());
    reopen::reset(state, output, task);
    let found = state.task_mut(task);
    (found.ready, found.failures, found.losses, found.saved_state.0) = kept;
}

impl ArchivedRun {
    /// Applies a late report to a run in the history, and returns whether the run changed.
    /// Idempotent, because entries are replayed after a crash.
    pub fn accept_late_report(&mut self, report: &LateReport) -> bool {
        let graph = Graph::new(&self.definition.tasks);
        let Some(late) = Late::of(&self.run, &self.definition, &graph, report) else {
            return false;
        };
        let run = Arc::make_mut(&mut self.run);
        run.changed = report.mark;
        late.write(&mut run.tasks[report.task.position()], report);
        true
    }
}

/// A late report that matches a lost attempt.
struct Late {
    /// The position in [`Task::attempts`].
    position: usize,
    outcome: Outcome,
    code: ReasonCode,
    change: Change,
}

impl Late {
    fn of(run: &Run, definition: &Definition, graph: &Graph, report: &LateReport) -> Option<Self> {
        let task = run.tasks.get(report.task.position())?;
        // A sensor check does no work, and its answer may be out of date.
        let spec = definition.tasks.get(report.task.position());
        let spec = spec.filter(|spec| spec.poll.is_none() && spec.action.wait().is_none())?;
        let (position, record) = task.attempts.iter().enumerate().find(|(_, past)| {
            (past.attempt, past.token, past.worker) == (report.attempt, report.token, report.worker)
                && past.outcome == Outcome::Lost
                && past.late_result.is_none()
                && (past.job.is_none() || report.is_job_over)
        })?;
        let (outcome, reason) = bounded(report.outcome.clone(), run.output_bytes_max());
        let code = reason.map(|reason| reason.stored_code(FormatVersion::V3)).unwrap_or_default();
        // The take-over of a local task repeats no work, so it can take the success that it could
        // not prove. It has no artifacts, though.
        let (name, last) = (record.job.as_ref().map(|job| &job.name), task.attempts.last()?);
        let is_inherited = matches!(outcome, Outcome::Succeeded { .. })
            && spec.demand.job.is_none()
            && spec.artifacts.is_empty()
            && last.attempt == task.attempts_begun
            && last.job.as_ref().is_some_and(|job| Some(&job.name) == name);
        if is_inherited
            && (matches!(last.outcome, Outcome::Succeeded { .. }) || last.late_result.is_some())
        {
            return None;
        }
        let (position, record) =
            if is_inherited { (task.attempts.len() - 1, last) } else { (position, record) };
        // A retry in the entry of the assignment is what caused this attempt.
        let decision = task.decision.as_ref().filter(|made| {
            made.verdict != ManualAction::Retry || made.mark.index.0 > record.token.0
        });
        // With `on_lost: retry`, a loss after the timeout has already counted as a failure.
        let has_timed_out = spec.on_lost == OnLost::Retry
            && spec.timeout.is_some_and(|limit| record.assigned_at.after(limit) <= record.ended.at);
        let change = if record.attempt != task.attempts_begun
            || decision.is_some_and(|made| made.verdict != ManualAction::Retry)
            || task.end().is_some() && has_started_downstream(run, graph, report.task)
        {
            Change::Note
        } else if matches!(outcome, Outcome::Succeeded { .. }) {
            Change::Task(TaskEnd::Succeeded)
        } else if task.is_in_doubt() {
            Change::Note
        } else if task.end() == Some(TaskEnd::Lost)
            || task.status == TaskStatus::Ready && decision.is_none() && !has_timed_out
        {
            if let Outcome::Rescheduled(request) = &outcome {
                Change::Later(request.after)
            } else if matches!(outcome, Outcome::Skipped(_)) {
                Change::Task(TaskEnd::Skipped)
            } else {
                Change::Task(TaskEnd::Failed)
            }
        } else if matches!(outcome, Outcome::Skipped(_) | Outcome::Rescheduled(_)) {
            Change::Note
        } else {
            Change::Attempt
        };
        Some(Self { position, outcome, code, change })
    }

    /// Records the result. A task that has ended is corrected in place, with no propagation.
    fn write(self, task: &mut Task, report: &LateReport) {
        let Self { position, mut outcome, code, change } = self;
        let outputs =
            if let Outcome::Succeeded { outputs } = &mut outcome { outputs.take() } else { None };
        let change = match change {
            Change::Later(_) if task.end().is_some() => Change::Note,
            Change::Later(_) => {
                reschedule::save_state(task, &mut outcome);
                change
            }
            Change::Note | Change::Attempt | Change::Task(_) => change,
        };
        record_files(task, report.attempt, report.files);
        let record = &mut task.attempts[position];
        record.usage = report.usage;
        if change == Change::Note {
            outcome.take_state();
            record.late_result = Since(Some(Box::new(LateResult { outcome, mark: report.mark })));
            return;
        }
        (record.outcome, record.reason_code, record.late) = (outcome, code, true);
        record.error.0.clone_from(&report.error);
        let Change::Task(end) = change else { return };
        (task.outputs, task.note, task.note_code) = (outputs, None, ReasonCode::default());
        if task.end().is_some() {
            task.status = TaskStatus::Ended(end);
        }
    }
}

/// Whether a task has started below a failed one, such as a fallback or a rollback.
fn has_started_downstream(run: &Run, graph: &Graph, failed: TaskId) -> bool {
    let (mut open, mut seen) = (vec![failed.index], BTreeSet::new());
    while let Some(before) = open.pop() {
        for &after in graph.successors(before as usize) {
            let Some(task) = run.tasks.get(after as usize) else { continue };
            let is_unstarted = matches!(task.status, TaskStatus::Waiting(_))
                || reopen::was_ended_by_rule(task)
                || matches!(task.end(), Some(TaskEnd::Cancelled | TaskEnd::Disabled))
                    && task.attempts_begun.0 == 0;
            if !is_unstarted {
                return true;
            }
            open.extend(seen.insert(after).then_some(after));
        }
    }
    false
}
