//! Record how an attempt ended.

use serde::{Deserialize, Serialize};

use super::{record_calls, truncate_reason};
use crate::apply::output::Output;
use crate::apply::{attempt, job, journal, late_result};
use crate::format::{Feature, Since};
use crate::state::State;
use crate::types::checksum::AttemptFiles;
use crate::types::effect::Event;
use crate::types::exit::SAVED_STATE_BYTES_MAX;
use crate::types::id::{Attempt, Epoch, FencingToken, TaskId, WorkerId};
use crate::types::journal::CallEnd;
use crate::types::late_result::LateReport;
use crate::types::reason::Reason;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::task::{Outcome, Task, TaskStatus, Usage};

/// Records how an attempt ended. Proposed for the worker that ran it.
///
/// Each attempt is reported once, so a worker that lost its lease cannot finish the task twice. A
/// rejection is final too: the worker need not report again.
///
/// An attempt that was declared lost can still be reported. Its result decides the task only if no
/// later attempt exists. Before cluster version 3, the task must also be held.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportTask {
    /// The task.
    pub task: TaskId,
    /// Must be the running attempt, or a lost one.
    pub attempt: Attempt,
    /// Must be the attempt's fencing token.
    pub token: FencingToken,
    /// The worker that ran the attempt.
    pub worker: WorkerId,
    /// The registration under which the attempt ran.
    pub epoch: Epoch,
    /// How the attempt ended.
    pub outcome: Outcome,
    /// The attempt's resource usage.
    pub usage: Usage,
    /// Whether the attempt's remote job is known to be over, or was never sent to the engine.
    /// Otherwise an attempt whose job may exist is orphaned, whatever its outcome.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub is_job_over: Since<2, bool>,
    /// The last line that a failed process wrote to stderr, with secrets masked. Truncated to
    /// [`REASON_BYTES_MAX`](super::REASON_BYTES_MAX).
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub error: Since<3, Option<String>>,
    /// The checksums of the log and the artifacts.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub files: Since<3, Option<AttemptFiles>>,
    /// The endings of a flow's calls that its process could not report, by position. They count
    /// even if the attempt was declared lost, unless the call has started again.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub calls: Since<6, Vec<(u32, CallEnd)>>,
}

impl ReportTask {
    pub(super) fn apply(
        mut self,
        state: &mut State,
        output: &mut Output,
    ) -> Result<Reply, Rejection> {
        let has_recorded = self.record_calls(state);
        output.events.extend(has_recorded.then_some(Event::Task(self.task)));
        if matches!(self.outcome, Outcome::Succeeded { .. })
            && let Some(reason) = journal::undone(state, self.task, self.attempt)
        {
            self.outcome = Outcome::Broken { reason };
        }
        // A rejection must change nothing.
        self.end_attempt(state, output)
            .or_else(|why| has_recorded.then_some(Reply::Done).ok_or(why))
    }

    /// Returns whether the journal has changed.
    fn record_calls(&mut self, state: &mut State) -> bool {
        let is_own = |found: &Task| {
            let running = found.running_attempt().map(|it| (it.attempt, it.token, it.worker));
            let past = found.attempts.iter().map(|it| (it.attempt, it.token, it.worker));
            past.chain(running).any(|it| it == (self.attempt, self.token, self.worker))
        };
        if self.calls.is_empty() || !state.task(self.task).is_ok_and(is_own) {
            return false;
        }
        let now = state.now();
        let Some(journal) = state.task_mut(self.task).journal.0.as_mut() else { return false };
        let mut has_changed = false;
        for (at, end) in std::mem::take(&mut self.calls.0) {
            has_changed |= record_calls::finish(journal, at, end, (self.attempt, now));
        }
        has_changed
    }

    fn end_attempt(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self {
            task,
            attempt,
            token,
            worker,
            epoch,
            outcome,
            usage,
            is_job_over,
            error,
            files,
            ..
        } = self;
        let error = error.0.map(truncate_reason);
        let outcome = state.with_cursor(task, state.with_valid_skips(task, outcome));
        let is_running_or_held = state.task(task).is_ok_and(|found| {
            found.attempts_begun == attempt
                && matches!(found.status, TaskStatus::Running(_) | TaskStatus::Held)
        });
        if !is_running_or_held && late_result::is_result(state, &outcome) {
            let (is_job_over, mark) = (*is_job_over, state.stamp());
            let report = LateReport {
                task,
                attempt,
                token,
                worker,
                outcome,
                usage,
                is_job_over,
                error,
                files: *files,
                mark,
            };
            return late_result::accept(state, output, report).map(|()| Reply::Done);
        }
        let found = state.task(task)?;
        let current = found.attempts_begun;
        let bytes_max = state.runs.get(&task.run).map_or(0, |run| run.output_bytes_max());
        let is_current = found.running_attempt().is_some_and(|running| {
            let in_flight = (running.attempt, running.token, running.worker, running.epoch);
            in_flight == (attempt, token, worker, epoch)
        });
        if is_current {
            if *is_job_over || !job::orphan_if_submitted(state, output, task, &outcome, usage) {
                let (outcome, reason) = bounded(outcome, bytes_max);
                attempt::end_reported(state, output, task, (outcome, usage, error));
                record_code(state, task, reason);
                record_files(state.task_mut(task), attempt, *files);
            }
            return Ok(Reply::Done);
        }
        // A worker sends a report again until it is acknowledged, so a failure settles no doubt.
        let is_awaited = found.status == TaskStatus::Held
            && (!found.is_in_doubt() || matches!(outcome, Outcome::Succeeded { .. }))
            && found.attempts.last().is_some_and(|last| {
                (last.attempt, last.token, last.worker) == (attempt, token, worker)
                    && (last.job.is_none() || *is_job_over)
                    // This very report may have led to the hold of a flow.
                    && (found.journal.is_none() || !state.has(Feature::Steps) || matches!(last.outcome, Outcome::Lost | Outcome::Stopped))
            });
        let (outcome, reason) = bounded(outcome, bytes_max);
        if is_awaited && attempt::apply_late_report(state, output, task, (outcome, usage, error)) {
            record_code(state, task, reason);
            record_files(state.task_mut(task), attempt, *files);
            return Ok(Reply::Done);
        }
        Err(Rejection::StaleAttempt { task, attempt, current })
    }
}

/// Adds the code of a broken outcome to the attempt that has just ended.
fn record_code(state: &mut State, task: TaskId, reason: Option<Reason>) {
    if let Some(code) = reason.map(|reason| state.code_of(&reason))
        && let Some(record) = state.task_mut(task).attempts.last_mut()
    {
        record.reason_code = code;
    }
}

/// Adds checksums to the attempt that wrote the files, even if a later attempt takes its result.
pub(crate) fn record_files(task: &mut Task, attempt: Attempt, files: Option<AttemptFiles>) {
    if let Some(record) = task.attempts.iter_mut().rfind(|record| record.attempt == attempt) {
        record.files = Since(files);
    }
}

/// Reduces an outcome to a size that the state can hold. Rejecting it would not work: the worker
/// would treat the rejection as final, and the task would wait forever.
pub(crate) fn bounded(outcome: Outcome, bytes_max: usize) -> (Outcome, Option<Reason>) {
    let broken = |reason: Reason| (Outcome::Broken { reason: reason.stored_text() }, Some(reason));
    match outcome {
        Outcome::Succeeded { outputs: Some(outputs) } if outputs.as_str().len() > bytes_max => {
            broken(Reason::outputs_too_large(outputs.as_str().len() as u64, bytes_max as u64))
        }
        Outcome::Rescheduled(ref request) => match request.state.as_ref().map_or(0, String::len) {
            0..=SAVED_STATE_BYTES_MAX => (outcome, None),
            bytes => broken(Reason::outputs_too_large(bytes as u64, SAVED_STATE_BYTES_MAX as u64)),
        },
        Outcome::Broken { reason } => broken(Reason::text(truncate_reason(reason))),
        // Only the state machine decides whether an attempt was preempted.
        Outcome::Preempted => (Outcome::Stopped, None),
        Outcome::Succeeded { .. }
        | Outcome::Exited { .. }
        | Outcome::Skipped(_)
        | Outcome::Signalled { .. }
        | Outcome::Stopped
        | Outcome::Returned
        | Outcome::Lost => (outcome, None),
    }
}
