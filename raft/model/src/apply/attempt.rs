//! Handles the end of an attempt: the task finishes, is retried, or is held.

use crate::apply::output::Output;
use crate::apply::{alert, job, journal, preemption, propagate, reschedule, wait};
use crate::format::{Feature, Since};
use crate::state::State;
use crate::types::alert::AlertKind;
use crate::types::effect::Event;
use crate::types::exit::Reschedule;
use crate::types::id::{Attempt, DurationMs, TaskId, WorkerId};
use crate::types::job::JobEnd;
use crate::types::reason::{Reason, ReasonCode};
use crate::types::task::{
    ATTEMPTS_KEPT_MAX, AttemptRecord, ForcedResult, LOSSES_MAX, Outcome, RunningAttempt,
    StopReason, Task, TaskEnd, TaskStatus, Usage,
};
use crate::types::timer::Timer;
use crate::types::workflow::{KindFacts, OnLost, Poll, TaskDefinition};

/// Ends all attempts of a worker as lost. Those whose job may exist are orphaned instead.
pub(crate) fn lose_all(state: &mut State, output: &mut Output, worker: WorkerId) {
    lose_if(state, output, worker, |_, _| true);
}

/// Ends a worker's attempts as lost, except those that outlive its lease. The worker reports on
/// those when it returns.
pub(crate) fn lose_leased(state: &mut State, output: &mut Output, worker: WorkerId) {
    lose_if(state, output, worker, |state, task| !state.outlives_lease(task));
}

pub(crate) fn lose_if(
    state: &mut State,
    output: &mut Output,
    worker: WorkerId,
    is_lost: impl Fn(&State, TaskId) -> bool,
) {
    let running = state.workers.get(&worker).map(|found| found.running.clone());
    for task in running.unwrap_or_default() {
        let usage = Usage::default();
        if is_lost(state, task)
            && !job::orphan_if_submitted(state, output, task, &Outcome::Lost, usage)
        {
            end_attempt(state, output, task, Outcome::Lost, usage);
        }
    }
}

/// Ends a task's running attempt and decides what happens to the task. Its job, if it has one, must
/// be over or not submitted.
pub(crate) fn end_attempt(
    state: &mut State,
    output: &mut Output,
    task: TaskId,
    outcome: Outcome,
    usage: Usage,
) {
    end_reported(state, output, task, (outcome, usage, None));
}

/// Like [`end_attempt`], with the error message that the worker reported.
pub(crate) fn end_reported(
    state: &mut State,
    output: &mut Output,
    task: TaskId,
    report: (Outcome, Usage, Option<String>),
) {
    let on_lost = state.task_in_run(task).map(|(_, found, spec)| loss_policy(found, spec));
    finish(state, output, task, report, JobEnd::Confirmed, on_lost.unwrap_or_default());
}

/// Returns what follows if the running attempt is lost, and its job is over. The default hold does
/// not apply to work that is known to have had no effect, or whose calls say what may repeat.
fn loss_policy(found: &Task, spec: &TaskDefinition) -> OnLost {
    if !*spec.conduct.holds_by_default {
        return spec.on_lost;
    }
    let facts = KindFacts::of(spec.action.kind());
    let may_restart = match found.running_attempt().and_then(|running| running.job.as_deref()) {
        Some(job) if job.doubt.is_some() || *job.may_have_effect => false,
        // Without a doubt, its transaction was rolled back or never began.
        _ if facts.has_session => true,
        Some(job) => !job.may_exist() && !facts.may_run_unsubmitted,
        None => journal::allows_restart(found),
    };
    if may_restart { OnLost::Retry } else { OnLost::Hold }
}

/// Ends a task's running attempt as lost, although its job may exist. Only an operator may cause
/// this. `on_lost` replaces the task's own policy, and `note` is kept with the attempt.
pub(crate) fn abandon(
    state: &mut State,
    output: &mut Output,
    task: TaskId,
    on_lost: OnLost,
    note: &Reason,
) {
    if let Some(found) = state.job_mut(task) {
        found.status = job::bounded_status(&note.stored_text());
    }
    finish(
        state,
        output,
        task,
        (Outcome::Lost, Usage::default(), None),
        JobEnd::Abandoned,
        on_lost,
    );
    let code = state.code_of(note);
    let record = state.task_mut(task).attempts.last_mut();
    if let Some(job) = record.and_then(|record| record.job.0.as_mut()) {
        job.note_code = code;
    }
}

fn finish(
    state: &mut State,
    output: &mut Output,
    task: TaskId,
    (mut outcome, usage, mut error): (Outcome, Usage, Option<String>),
    job_end: JobEnd,
    on_lost: OnLost,
) {
    let Some(running) = take_running_attempt(state, task) else { return };
    wait::discard_stale_success(state, task, running.ruling.as_ref(), &mut outcome);
    if (&outcome, running.stop) == (&Outcome::Stopped, Some(StopReason::Preempted)) {
        outcome = Outcome::Preempted;
    }
    let mut next_step = disposition(&outcome, running.stop, on_lost);
    if matches!(next_step, Disposition::Failure(_))
        && let Some(poll) = state.task_definition(task).ok().and_then(|found| found.poll)
        && !matches!(outcome, Outcome::Broken { .. })
    {
        next_step = Disposition::Absence(poll);
        if running.stop == Some(StopReason::TimedOut) && state.has(Feature::PollLimit) {
            error =
                Some("the last poll was cancelled at its time limit; raise `poll_timeout`".into());
        }
    }
    if let Some(doubt) = running.job.as_ref().and_then(|job| job.doubt.as_ref()) {
        let is_repeated = doubt.may_repeat && repeats(state, task, next_step, &outcome);
        next_step = if is_repeated { next_step } else { in_doubt(next_step, on_lost) };
    }
    // An ephemeral worker that announces its stop says nothing about the task.
    let holder = state.workers.get(&running.worker).filter(|it| *it.is_ephemeral);
    if next_step == Disposition::Loss(OnLost::Retry)
        && holder.is_some_and(|it| it.leaving.is_some() || outcome == Outcome::Stopped)
    {
        next_step = Disposition::Return;
    }
    if running.ruling.is_none() {
        next_step = consult_journal(state, (task, running.attempt), next_step, &outcome);
    }
    let journal = state.task_mut(task).journal.0.as_mut();
    if journal.is_some_and(|it| std::mem::take(&mut it.is_suspending.0))
        && matches!(next_step, Disposition::Return | Disposition::Loss(_))
        && journal::obstacle(state, task, running.attempt).is_none()
    {
        let request = Reschedule { code: 0, after: DurationMs(0), state: None };
        (outcome, next_step) =
            (Outcome::Rescheduled(request.into()), Disposition::Later(DurationMs(0)));
    }
    let version = state.cluster_version();
    let job = Since(running.job.as_ref().and_then(|job| job.record(job_end, version)));
    let RunningAttempt { attempt, worker, token, assigned_at, ruling: forced, .. } = running;
    let (ended, found) = (state.stamp(), state.task_mut(task));
    if let Outcome::Succeeded { outputs } = &mut outcome {
        found.outputs = outputs.take();
        // Clear the reason for a forced result that no longer applies.
        (found.note, found.note_code) = (None, ReasonCode::default());
    } else if let Some(ForcedResult { end, outputs }) = forced {
        found.outputs = outputs;
        next_step = Disposition::End(end);
    }
    reschedule::save_state(found, &mut outcome);
    reschedule::drop_previous(&mut found.attempts, &outcome);
    // Keep only the latest of many sensor checks that found nothing.
    let replaces_last_poll =
        matches!(next_step, Disposition::Absence(_)) && !found.attempts.is_empty();
    if found.attempts.len() >= ATTEMPTS_KEPT_MAX || replaces_last_poll {
        found.attempts.remove(0);
    }
    // Most tasks have one attempt, and a push alone would make room for four.
    found.attempts.reserve_exact(1);
    #[rustfmt::skip]
    found.attempts.push(AttemptRecord {
        attempt, worker, token, assigned_at, ended, outcome, late: false, usage, job,
        reason_code: ReasonCode::default(), late_result: Since(None), error: Since(error),
        files: Since(None),
    });
    apply_disposition(state, output, task, next_step);
    preemption::free_place_if_idle(state, output, task.run);
}

/// Keeps an interrupted flow from starting again if that could repeat or skip a call against its
/// author's wish.
fn consult_journal(
    state: &mut State,
    (task, attempt): (TaskId, Attempt),
    next_step: Disposition,
    outcome: &Outcome,
) -> Disposition {
    let on_lost = match next_step {
        Disposition::Loss(on_lost) => on_lost,
        Disposition::Return if *outcome != Outcome::Returned => OnLost::Retry,
        Disposition::Return
        | Disposition::End(_)
        | Disposition::Failure(_)
        | Disposition::Absence(_)
        | Disposition::Later(_) => return next_step,
    };
    let Some((verdict, reason)) = journal::obstacle(state, task, attempt) else { return next_step };
    state.set_note(task, Some(&reason));
    Disposition::Loss(if on_lost == OnLost::Fail { on_lost } else { verdict })
}

/// Applies a late report for the last attempt of a held task. Returns `false` if the report adds no
/// information.
pub(crate) fn apply_late_report(
    state: &mut State,
    output: &mut Output,
    task: TaskId,
    (mut outcome, usage, error): (Outcome, Usage, Option<String>),
) -> bool {
    let next_step = match &outcome {
        Outcome::Succeeded { .. } => Disposition::End(TaskEnd::Succeeded),
        Outcome::Exited { .. } | Outcome::Signalled { .. } | Outcome::Broken { .. } => {
            Disposition::Failure(TaskEnd::Failed)
        }
        Outcome::Skipped(_) => Disposition::End(TaskEnd::Skipped),
        Outcome::Rescheduled(request) => Disposition::Later(request.after),
        Outcome::Returned => Disposition::Return,
        Outcome::Stopped | Outcome::Preempted | Outcome::Lost => return false,
    };
    let ended = state.stamp();
    let found = state.task_mut(task);
    reschedule::save_state(found, &mut outcome);
    let Some(record) = found.attempts.last_mut() else { return false };
    if let Outcome::Succeeded { outputs } = &mut outcome {
        found.outputs = outputs.take();
    }
    *record =
        AttemptRecord { ended, outcome, late: true, usage, error: Since(error), ..record.clone() };
    apply_disposition(state, output, task, next_step);
    true
}

/// Does to a task what the end of its attempt means for it.
fn apply_disposition(state: &mut State, output: &mut Output, task: TaskId, next_step: Disposition) {
    match next_step {
        Disposition::End(end) => {
            state.task_mut(task).saved_state.0 = None;
            if end == TaskEnd::Succeeded {
                journal::settle(state, task, true);
            }
            propagate::end_task(state, output, task, end);
        }
        Disposition::Later(after) => reschedule::delay(state, output, task, after),
        Disposition::Failure(end) => retry_or_fail(state, output, task, end),
        Disposition::Loss(on_lost) => handle_loss(state, output, task, on_lost),
        Disposition::Return => propagate::make_ready(state, output, task),
        Disposition::Absence(poll) => wait::schedule_next_poll(state, output, task, poll),
    }
}

/// Removes a task's running attempt from its worker and cancels its timers.
fn take_running_attempt(state: &mut State, task: TaskId) -> Option<RunningAttempt> {
    let (run, found, spec) = state.task_in_run(task).ok()?;
    let (timeout, deadline, claim) = (spec.timeout, spec.deadline, state.claim(run, spec));
    found.running_attempt()?;
    // A placeholder: the caller sets the real status immediately.
    let status = std::mem::replace(&mut state.task_mut(task).status, TaskStatus::Ready);
    let TaskStatus::Running(running) = status else { return None };
    if let Some(at) = running.timeout_at(timeout) {
        state.unset_timer(at, Timer::TaskTimeout(task, running.attempt));
    }
    if let Some(at) = running.deadline_at(deadline) {
        state.unset_timer(at, Timer::TaskDeadline(task, running.attempt));
    }
    if let Some(orphan) = running.job.as_ref().and_then(|job| job.orphan) {
        state.orphans.0.remove(&(orphan.due, task));
    }
    state.release_capacity(running.worker, task, claim);
    Some(running)
}

/// What an outcome means for its task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Disposition {
    End(TaskEnd),
    Failure(TaskEnd),
    Loss(OnLost),
    Return,
    /// A sensor found nothing yet.
    Absence(Poll),
    /// The script asked to be started again after this delay.
    Later(DurationMs),
}

fn disposition(outcome: &Outcome, stop: Option<StopReason>, on_lost: OnLost) -> Disposition {
    match (outcome, stop) {
        // A success counts even if a stop request was already in flight.
        (Outcome::Succeeded { .. }, _) => Disposition::End(TaskEnd::Succeeded),
        (_, Some(StopReason::Cancelled | StopReason::CancelledWithin(_))) => {
            Disposition::End(TaskEnd::Cancelled)
        }
        // A returned attempt is not the task's failure, however late the worker reports it.
        (Outcome::Returned, Some(StopReason::TimedOut | StopReason::Preempted) | None) => {
            Disposition::Return
        }
        (Outcome::Stopped | Outcome::Preempted, Some(StopReason::Preempted)) => Disposition::Return,
        // The attempt may have finished before the stop request arrived, so the result is unknown.
        (Outcome::Lost, Some(StopReason::TimedOut)) if on_lost != OnLost::Retry => {
            Disposition::Loss(on_lost)
        }
        (_, Some(StopReason::TimedOut)) => Disposition::Failure(TaskEnd::TimedOut),
        (Outcome::Skipped(_), Some(StopReason::Preempted) | None) => {
            Disposition::End(TaskEnd::Skipped)
        }
        (Outcome::Rescheduled(request), Some(StopReason::Preempted) | None) => {
            Disposition::Later(request.after)
        }
        // The attempt may have failed on its own just before it was preempted.
        (
            Outcome::Exited { .. } | Outcome::Signalled { .. } | Outcome::Broken { .. },
            Some(StopReason::Preempted) | None,
        ) => Disposition::Failure(TaskEnd::Failed),
        (Outcome::Lost, Some(StopReason::Preempted) | None)
        | (Outcome::Stopped | Outcome::Preempted, None) => Disposition::Loss(on_lost),
    }
}

/// Whether a disposition leads to another attempt.
fn repeats(state: &State, task: TaskId, next_step: Disposition, outcome: &Outcome) -> bool {
    let Disposition::Failure(end) = next_step else {
        return matches!(next_step, Disposition::Return | Disposition::Loss(OnLost::Retry));
    };
    let (Ok(found), Ok(spec)) = (state.task(task), state.task_definition(task)) else {
        return false;
    };
    found.failures < spec.retry.limit && spec.retries(end, Some(outcome), state.cluster_version())
}

/// Replaces a disposition that would claim that the work did not take effect, or would repeat it.
fn in_doubt(next_step: Disposition, on_lost: OnLost) -> Disposition {
    match (next_step, on_lost) {
        (Disposition::End(TaskEnd::Succeeded), _) => next_step,
        (Disposition::End(_), _) | (_, OnLost::Retry | OnLost::Fail) => {
            Disposition::Loss(OnLost::Fail)
        }
        (_, OnLost::Hold) => Disposition::Loss(OnLost::Hold),
    }
}

/// Retries a task that failed or timed out, or ends it if no retry applies.
pub(crate) fn retry_or_fail(state: &mut State, output: &mut Output, task: TaskId, end: TaskEnd) {
    if let Some((on_lost, reason)) = journal::obstacle_after_failure(state, task) {
        state.set_note(task, Some(&reason));
        return handle_loss(state, output, task, on_lost);
    }
    let Ok((_, found, spec)) = state.task_in_run(task) else { return };
    let outcome = found.attempts.last().map(|last| &last.outcome);
    let is_retried = spec.retries(end, outcome, state.cluster_version());
    let (now, retry) = (state.now(), spec.retry.clone());
    journal::settle(state, task, false);
    let found = state.task_mut(task);
    found.failures = found.failures.saturating_add(1);
    found.saved_state.0 = None;
    let failures = found.failures;
    if failures > retry.limit || !is_retried {
        propagate::end_task(state, output, task, end);
        return;
    }
    let delay = retry.wait(task, failures);
    if delay.0 == 0 {
        propagate::make_ready(state, output, task);
        return;
    }
    let at = now.after(delay);
    state.task_mut(task).status = TaskStatus::Retrying { at };
    state.set_timer(at, Timer::Ready(task));
    output.events.push(Event::Task(task));
}

pub(super) fn handle_loss(state: &mut State, output: &mut Output, task: TaskId, on_lost: OnLost) {
    let held = state.stamp();
    let found = state.task_mut(task);
    found.losses = found.losses.saturating_add(1);
    let is_last = found.losses >= LOSSES_MAX;
    if on_lost == OnLost::Hold {
        (found.status, found.held) = (TaskStatus::Held, Some(held));
    }
    if is_last || on_lost != OnLost::Retry {
        let detail = found.note.clone().filter(|_| found.journal.is_some()).unwrap_or_default();
        if on_lost == OnLost::Hold && state.has(Feature::HoldAlerts) {
            alert::task_held(state, task, &detail);
        } else {
            alert::for_task(state, task, AlertKind::Lost, &detail);
        }
    }
    match on_lost {
        OnLost::Retry if is_last => propagate::end_task(state, output, task, TaskEnd::Lost),
        OnLost::Retry => propagate::make_ready(state, output, task),
        OnLost::Fail => propagate::end_task(state, output, task, TaskEnd::Lost),
        OnLost::Hold => {
            state.runs.note_question(task.run);
            output.events.push(Event::Task(task));
        }
    }
}
