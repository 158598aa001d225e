//! Wire types for task attempts.

use std::fmt;

use quorate_model::workflow::LimitReached;
use quorate_model::{
    AttemptRecord, DurationMs, LogStamp, Outcome, Reason, RunningAttempt, StopReason, Task, Usage,
    WorkerId,
};
use serde::{Deserialize, Serialize};

use super::job::JobView;
use super::late_result::LateResultView;
use super::reason::{ReasonView, text_and_code};
use crate::time::{Span, Time};

const PIDS_REACHED: &str = "reached its process limit";

/// The state of an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum AttemptState {
    /// The attempt is assigned to a worker.
    Running,
    /// The attempt succeeded.
    Succeeded,
    /// The process failed or could not be started.
    Failed,
    /// The worker stopped the attempt on request, or the script skipped or rescheduled its task.
    Stopped,
    /// The worker returned the attempt without starting it.
    Returned,
    /// The worker was lost.
    Lost,
    /// The attempt was preempted by higher-priority work.
    Preempted,
}

impl AttemptState {
    /// The state on the wire.
    #[must_use]
    pub fn text(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Stopped => "stopped",
            Self::Returned => "returned",
            Self::Lost => "lost",
            Self::Preempted => "preempted",
        }
    }
}

impl fmt::Display for AttemptState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.text())
    }
}

/// Why an attempt was asked to stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum StopCause {
    /// The run was cancelled or timed out, or a user ended the task.
    Cancelled,
    /// The attempt exceeded the task's timeout.
    TimedOut,
    /// Higher-priority work preempted the attempt. The task restarts later.
    Preempted,
}

impl From<StopReason> for StopCause {
    fn from(reason: StopReason) -> Self {
        match reason {
            StopReason::Cancelled | StopReason::CancelledWithin(_) => Self::Cancelled,
            StopReason::TimedOut => Self::TimedOut,
            StopReason::Preempted => Self::Preempted,
        }
    }
}

/// A resource limit that an attempt ran into.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum LimitKind {
    /// The task was killed because it was out of memory.
    Memory,
    /// The task could not create a process or thread.
    Pids,
}

impl From<LimitReached> for LimitKind {
    fn from(limit: LimitReached) -> Self {
        match limit {
            LimitReached::Memory => Self::Memory,
            LimitReached::Pids => Self::Pids,
        }
    }
}

/// One attempt to execute a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AttemptView {
    /// Attempt number, starting at 1.
    pub attempt: u32,
    /// State of the attempt.
    pub state: AttemptState,
    /// Why the running attempt was asked to stop: `cancelled`, `timed_out` or `preempted`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop: Option<StopCause>,
    /// ID of the assigned worker.
    pub worker: WorkerId,
    /// Fencing token: the log index of the assignment. It increases with every attempt.
    pub token: u64,
    /// When the attempt was assigned.
    pub assigned_at: Time,
    /// When the end of the attempt was recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<Time>,
    /// Log index at which the end was recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_index: Option<u64>,
    /// Whether the worker reported the result after the attempt had been declared lost.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub late: bool,
    /// The real result of a lost attempt, if its worker reported one that did not count.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub late_result: Option<LateResultView>,
    /// Exit code of the process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<i32>,
    /// Number of the signal that ended the process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signal: Option<i32>,
    /// Human-readable reason why the attempt could not start, failed at a resource limit, had
    /// its result discarded, or stopped itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Code and arguments of `reason`, unless it is free text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason_code: Option<ReasonView>,
    /// Last line that the process wrote to stderr, if it exited with an error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Resource usage, if the worker reported it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub usage: Option<UsageView>,
    /// Number of background processes that the worker killed because they were still running after
    /// the script and the grace period had ended. Their work may be incomplete. Absent if zero.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub killed_processes: Option<u32>,
    /// The entry of the task's `limits` that the attempt ran into: `memory` or `pids`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit_reached: Option<LimitKind>,
    /// The remote job. A finished attempt has one only if it may have been submitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<JobView>,
}

impl AttemptView {
    /// Returns the retained attempts, followed by the running one.
    pub fn all(task: &Task) -> Vec<Self> {
        let ended = task.attempts.iter().map(|record| Self {
            late_result: LateResultView::of(task, record),
            ..Self::ended(record)
        });
        ended.chain(task.running_attempt().map(Self::in_flight)).collect()
    }

    /// Describes the killed background processes, if there were any.
    #[must_use]
    pub fn killed_warning(&self) -> Option<String> {
        let count = self.killed_processes?;
        Some(format!("killed {count} background process{}", if count == 1 { "" } else { "es" }))
    }

    /// Describes what went wrong apart from the reason of a failure: killed background processes,
    /// a process limit that the attempt outlived, or a result that came late.
    #[must_use]
    pub fn warning(&self) -> Option<String> {
        let is_outlived =
            self.limit_reached == Some(LimitKind::Pids) && self.state != AttemptState::Failed;
        let limit = is_outlived.then(|| PIDS_REACHED.to_owned());
        let late = self.late.then(|| "reported after its worker was lost".to_owned());
        let late = self.late_result.as_ref().map(LateResultView::to_string).or(late);
        late.into_iter()
            .chain(limit)
            .chain(self.killed_warning())
            .reduce(|all, next| format!("{all}; {next}"))
    }

    fn in_flight(flight: &RunningAttempt) -> Self {
        Self {
            attempt: flight.attempt.0,
            state: AttemptState::Running,
            stop: flight.stop.map(StopCause::from),
            worker: flight.worker,
            token: flight.token.0,
            assigned_at: Time(flight.assigned_at),
            ended_at: None,
            ended_index: None,
            late: false,
            late_result: None,
            exit_code: None,
            signal: None,
            reason: None,
            reason_code: None,
            error: None,
            usage: None,
            killed_processes: None,
            limit_reached: None,
            job: flight.job.as_deref().map(JobView::running),
        }
    }

    pub(super) fn ended(record: &AttemptRecord) -> Self {
        let LogStamp { index, at } = record.ended;
        let (state, exit_code, signal, reason) = match &record.outcome {
            Outcome::Succeeded { .. } => (AttemptState::Succeeded, Some(0), None, None),
            Outcome::Exited { code } => (AttemptState::Failed, Some(*code), None, None),
            Outcome::Signalled { signal } => (AttemptState::Failed, None, Some(*signal), None),
            Outcome::Broken { .. } => (AttemptState::Failed, None, None, record.reason()),
            Outcome::Stopped => (AttemptState::Stopped, None, None, None),
            // Released clients cannot read a new state.
            Outcome::Skipped(code) => {
                (AttemptState::Stopped, Some(*code), None, Some(Reason::skipped_itself(code)))
            }
            Outcome::Rescheduled(request) => {
                // No script asks for a later start with the code 0.
                let suspended = || Reason::text("the flow was suspended for a step");
                let code = Some(request.code).filter(|&code| code != 0);
                (
                    AttemptState::Stopped,
                    code,
                    None,
                    Some(code.map_or_else(suspended, |_| Reason::rescheduled())),
                )
            }
            Outcome::Returned => (AttemptState::Returned, None, None, None),
            Outcome::Lost => (AttemptState::Lost, None, None, None),
            Outcome::Preempted => (AttemptState::Preempted, None, None, None),
        };
        let limit_reached = record.usage.limit_reached.map(LimitKind::from);
        let failed_at = limit_reached.filter(|_| state == AttemptState::Failed);
        let reason = reason.or_else(|| {
            Some(match (failed_at?, exit_code, signal) {
                (LimitKind::Memory, ..) => Reason::out_of_memory(),
                (LimitKind::Pids, Some(code), _) => Reason::exited_at_process_limit(&code),
                (LimitKind::Pids, None, signal) => Reason::signalled_at_process_limit(&signal?),
            })
        });
        let (reason, reason_code) = text_and_code(reason);
        let usage = (record.usage != Usage::default()).then(|| UsageView::from(record.usage));
        Self {
            attempt: record.attempt.0,
            state,
            stop: None,
            worker: record.worker,
            token: record.token.0,
            assigned_at: Time(record.assigned_at),
            ended_at: Some(Time(at)),
            ended_index: Some(index.0),
            late: record.late,
            late_result: None,
            exit_code,
            signal,
            reason,
            reason_code,
            error: record.error.0.clone(),
            usage,
            killed_processes: Some(*record.usage.killed_processes).filter(|&count| count > 0),
            limit_reached,
            job: record.job.as_deref().map(JobView::ended),
        }
    }
}

/// Resource usage of an attempt.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct UsageView {
    /// Wall-clock time from start to exit.
    pub wall: String,
    /// `wall` in milliseconds.
    pub wall_ms: u64,
    /// User CPU time in microseconds.
    pub user_us: u64,
    /// System CPU time in microseconds.
    pub system_us: u64,
    /// Peak resident memory in KiB.
    pub memory_kib_max: u64,
}

impl From<Usage> for UsageView {
    fn from(usage: Usage) -> Self {
        let Usage { wall: DurationMs(wall_ms), user_us, system_us, memory_kib_max, .. } = usage;
        let wall = Span(usage.wall).to_string();
        Self { wall, wall_ms, user_us, system_us, memory_kib_max }
    }
}
