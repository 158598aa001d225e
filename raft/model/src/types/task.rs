//! The state of one task of a run.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::format::Since;
use crate::types::checksum::AttemptFiles;
use crate::types::child::Child;
use crate::types::connection::AttemptConnections;
use crate::types::exit::Reschedule;
use crate::types::id::{
    Attempt, DurationMs, Epoch, FencingToken, Json, LogIndex, RunId, UnixMs, WorkerId,
};
use crate::types::job::{Job, JobRecord, TAKE_OVERS_MAX};
use crate::types::journal::{Call, Journal};
use crate::types::late_result::LateResult;
use crate::types::reason::ReasonCode;
use crate::types::received::Received;
use crate::types::reuse::Origin;
use crate::types::secret::SecretSlot;
use crate::types::wait::WaitState;
use crate::types::workflow::LimitReached;

/// Maximum number of finished attempts kept per task; the oldest is dropped. The definition limits
/// retries, but not lost workers.
pub const ATTEMPTS_KEPT_MAX: usize = 32;

/// How many times a task may lose its worker before it ends as lost. This keeps a task that crashes
/// its workers from taking them all down in turn.
pub const LOSSES_MAX: u32 = 8;

/// A task of a run and its progress.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Task {
    /// The current status.
    pub status: TaskStatus,
    /// When the task last became ready.
    pub ready: Option<LogStamp>,
    /// The dispatch deadline, while the task waits for a worker.
    pub offered_until: Option<UnixMs>,
    /// When the task reached its final status.
    pub ended: Option<LogStamp>,
    /// The finished attempts, oldest first.
    pub attempts: Vec<AttemptRecord>,
    /// The attempts that are child runs, oldest first, including an active one. None is dropped,
    /// because the retry limit bounds their number.
    pub children: Vec<Child>,
    /// The number of attempts so far, including a running one.
    pub attempts_begun: Attempt,
    /// The number of attempts that failed or timed out; compared with the retry limit.
    pub failures: u32,
    /// The number of attempts whose worker was lost; not counted against the retry limit.
    pub losses: u32,
    /// When an attempt first missed its deadline.
    pub late: Option<LogStamp>,
    /// When the task was last held.
    pub held: Option<LogStamp>,
    /// The progress of the wait condition until it is decided, including while a sensor runs.
    pub awaited: Option<Box<WaitState>>,
    /// The message of the approval request.
    pub question: Option<String>,
    /// The latest manual action on the task, or the answer to its approval.
    pub decision: Option<Decision>,
    /// The arm that a switch chose. One past the last arm means that no condition was true.
    pub branch: Option<u32>,
    /// A human-readable reason for the result, if no attempt explains it.
    pub note: Option<String>,
    /// The outputs of the successful attempt, as a JSON object.
    pub outputs: Option<Json>,
    /// The state that a rescheduled attempt saved for the next one. A failure clears it.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub saved_state: Since<3, Option<Box<str>>>,
    /// The run whose result this task reuses. For an unfinished task, the run that completed some
    /// of its items.
    pub origin: Option<Origin>,
    /// The results of the items of a finished loop. Empty unless they decided the result.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub item_ends: Since<3, Box<[TaskEnd]>>,
    /// How many of these items have outputs.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub items_with_outputs: Since<3, u32>,
    /// The code of `note`; see [`Self::reason()`].
    #[serde(default, skip_serializing_if = "ReasonCode::is_omitted")]
    pub note_code: ReasonCode,
    /// The log entry that ended the wait for the previous date.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub past_met: Since<3, Option<LogIndex>>,
    /// The stored settings that the task's templates have read.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub received: Since<4, Option<Box<Received>>>,
    /// Whether a task that resumes keeps the successes of its child run, whatever has changed.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub keeps_results: Since<5, bool>,
    /// The calls of a flow.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub journal: Since<5, Option<Box<Journal>>>,
    /// The reason for which the leader keeps the task out of the queue.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub deferral: Since<5, Option<Box<str>>>,
}

impl Task {
    /// Creates a task that waits for its upstream tasks.
    #[must_use]
    pub fn waiting() -> Self {
        Self {
            status: TaskStatus::Waiting(UpstreamCounts::default()),
            ready: None,
            offered_until: None,
            ended: None,
            attempts: Vec::new(),
            children: Vec::new(),
            attempts_begun: Attempt(0),
            failures: 0,
            losses: 0,
            late: None,
            held: None,
            awaited: None,
            question: None,
            decision: None,
            branch: None,
            note: None,
            outputs: None,
            saved_state: Since(None),
            origin: None,
            item_ends: Since::default(),
            items_with_outputs: Since(0),
            note_code: ReasonCode::default(),
            past_met: Since(None),
            received: Since(None),
            keeps_results: Since(false),
            journal: Since(None),
            deferral: Since(None),
        }
    }

    /// Returns the calls of a flow.
    #[must_use]
    pub fn calls(&self) -> &[Call] {
        self.journal.as_ref().map_or(&[], |journal| &journal.calls)
    }

    /// Returns the run that completed the task, if the result was reused from another run.
    #[must_use]
    pub fn reused_from(&self) -> Option<Origin> {
        self.origin.filter(|_| self.end().is_some_and(|end| end != TaskEnd::Cancelled))
    }

    /// Returns the running attempt.
    #[must_use]
    pub fn running_attempt(&self) -> Option<&RunningAttempt> {
        match &self.status {
            TaskStatus::Running(running) => Some(running),
            TaskStatus::Waiting(_)
            | TaskStatus::Deciding
            | TaskStatus::Delayed { .. }
            | TaskStatus::Asking { .. }
            | TaskStatus::Ready
            | TaskStatus::Retrying { .. }
            | TaskStatus::Held
            | TaskStatus::Nested
            | TaskStatus::Awaiting
            | TaskStatus::Ended(_) => None,
        }
    }

    /// Returns the remote job of the running attempt.
    #[must_use]
    pub fn job(&self) -> Option<&Job> {
        self.running_attempt()?.job.as_deref()
    }

    /// Returns the child run that the task waits for.
    #[must_use]
    pub fn child(&self) -> Option<&Child> {
        self.children.last().filter(|_| self.status == TaskStatus::Nested)
    }

    /// Returns the unfinished child runs of a flow's steps.
    pub fn open_steps(&self) -> impl Iterator<Item = RunId> {
        self.journal.iter().flat_map(|journal| journal.steps.keys().copied())
    }

    pub(crate) fn has_open_steps(&self) -> bool {
        self.open_steps().next().is_some()
    }

    /// Returns all child runs that the task waits for.
    pub(crate) fn awaited_runs(&self) -> impl Iterator<Item = RunId> {
        self.child().map(|child| child.run).into_iter().chain(self.open_steps())
    }

    /// Returns the result, if the task has finished.
    #[must_use]
    pub fn end(&self) -> Option<TaskEnd> {
        match self.status {
            TaskStatus::Ended(end) => Some(end),
            TaskStatus::Waiting(_)
            | TaskStatus::Deciding
            | TaskStatus::Delayed { .. }
            | TaskStatus::Asking { .. }
            | TaskStatus::Ready
            | TaskStatus::Running(_)
            | TaskStatus::Retrying { .. }
            | TaskStatus::Held
            | TaskStatus::Nested
            | TaskStatus::Awaiting => None,
        }
    }
}

/// A log index and its timestamp.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LogStamp {
    /// The index of the log entry.
    pub index: LogIndex,
    /// When the entry was proposed.
    pub at: UnixMs,
}

/// The status of a task.
///
/// ```text
/// Waiting ──rule met──► Ready ──assign──► Running ──succeeded──► Ended(Succeeded)
///    │                 ▲ ▲ ▲                │
///    │                 │ │ └─ worker lost, ─┤
///    │                 │ │    or handed back│
///    │                 │ └─ timer ─ Retrying┼─ failed, retries left
///    │                 └─ a person ─── Held ┼─ worker lost, to be held ──► a person: Ended(Succeeded | Failed)
///    └─ rule cannot be met ─► Ended(Skipped └─ failed, none left ──► Ended(Failed | TimedOut | Lost)
///                             | UpstreamFailed)   cancel, kill, from anywhere ──► Ended(Cancelled)
/// ```
///
/// - An operator can end a task as skipped, succeeded or failed from any status.
/// - A task with a delay is `Delayed` first. So is a rescheduled task between its attempts.
/// - A task with a condition is `Deciding` before it is `Ready`, while the leader evaluates it.
/// - A task whose condition is false is skipped. A no-op task ends immediately.
/// - The late result of a lost attempt still decides its task, unless a later attempt exists.
/// - A task stays `Running` while its remote job may exist, even without a worker.
/// - A sub-workflow or `for_each` task uses `Deciding` and `Nested` for `Ready` and `Running`.
/// - A wait task is `Deciding`, then `Awaiting`, and `Ready` and `Running` for each sensor check.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum TaskStatus {
    /// Some upstream tasks have not finished.
    Waiting(UpstreamCounts),
    /// The leader has to decide whether the task starts, or which branch it takes.
    Deciding,
    /// Ready to start and waiting for a worker.
    Ready,
    /// Assigned to a worker.
    Running(RunningAttempt),
    /// The dependencies are met, but the task's delay has not elapsed.
    Delayed {
        /// When the delay ends.
        at: UnixMs,
    },
    /// Waiting for a user to answer [`Task::question`].
    Asking {
        /// When the approval times out.
        until: Option<UnixMs>,
    },
    /// Failed, and waiting for a retry.
    Retrying {
        /// When the retry is due.
        at: UnixMs,
    },
    /// The result of the last attempt is unknown and the task must not be retried automatically, so
    /// it waits for an operator.
    Held,
    /// Finished.
    Ended(TaskEnd),
    /// Running as a child run, the last of [`Task::children`]. After that run succeeds, the task
    /// stays here until the leader has evaluated its outputs.
    Nested,
    /// Waiting for a time, for runs of other workflows, or for the next sensor check. See
    /// [`Task::awaited`].
    Awaiting,
}

/// A manual action on a task, or the answer to its approval.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Decision {
    /// The action.
    pub verdict: ManualAction,
    /// The self-reported name of the user; may be empty.
    pub by: String,
    /// The user's comment; may be empty.
    pub comment: String,
    /// When the action was applied.
    pub mark: LogStamp,
}

/// A manual action on a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub enum ManualAction {
    /// Retry the task. If a retry is already scheduled, start it now.
    Retry,
    /// Mark the task as succeeded.
    Succeeded,
    /// Mark the task as failed, without further retries.
    Failed,
    /// Skip the task. Downstream tasks are skipped too, unless their trigger rules allow it.
    Skipped,
    /// Kill the task. It ends as cancelled, which counts as a failure.
    Killed,
}

/// The result of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TaskEnd {
    /// The task succeeded.
    Succeeded,
    /// The last attempt failed, or the task could not be started.
    Failed,
    /// The last attempt timed out.
    TimedOut,
    /// The task's trigger rule or condition was not met.
    Skipped,
    /// The task is disabled, so it did not run.
    Disabled,
    /// An upstream task failed.
    UpstreamFailed,
    /// The run was cancelled or timed out, or the task was killed.
    Cancelled,
    /// The worker was lost: once with `on_lost: fail`, otherwise [`LOSSES_MAX`] times.
    Lost,
}

impl TaskEnd {
    /// Whether this counts as a failure for successors and for the run.
    #[must_use]
    pub fn is_failure(self) -> bool {
        match self {
            Self::Failed | Self::TimedOut | Self::UpstreamFailed | Self::Cancelled | Self::Lost => {
                true
            }
            Self::Succeeded | Self::Skipped | Self::Disabled => false,
        }
    }
}

/// Counts the results of a waiting task's finished upstream tasks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct UpstreamCounts {
    /// Upstream tasks that succeeded or count as succeeded.
    pub succeeded: u32,
    /// Upstream tasks that failed.
    pub failed: u32,
    /// Upstream tasks that were skipped, plus switches that chose other targets.
    pub skipped: u32,
    /// The switches among `skipped`.
    pub untaken: u32,
    /// Switches that chose this task.
    pub taken: u32,
}

impl UpstreamCounts {
    /// Counts one more predecessor.
    pub fn count(&mut self, edge: UpstreamResult) {
        let counter = match edge {
            UpstreamResult::Succeeded => &mut self.succeeded,
            UpstreamResult::Failed => &mut self.failed,
            UpstreamResult::Skipped | UpstreamResult::Untaken => &mut self.skipped,
            UpstreamResult::Taken => &mut self.taken,
        };
        *counter = counter.saturating_add(1);
        if edge == UpstreamResult::Untaken {
            self.untaken = self.untaken.saturating_add(1);
        }
    }

    /// Returns the number of finished upstream tasks.
    #[must_use]
    pub fn ended(&self) -> u32 {
        let done = self.succeeded.saturating_add(self.failed);
        done.saturating_add(self.skipped).saturating_add(self.taken)
    }
}

/// A running attempt.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RunningAttempt {
    /// The attempt number.
    pub attempt: Attempt,
    /// The assigned worker.
    pub worker: WorkerId,
    /// The worker's registration at the time of the assignment.
    pub epoch: Epoch,
    /// The fencing token: the log index of the assignment.
    pub token: FencingToken,
    /// When the attempt was assigned.
    pub assigned_at: UnixMs,
    /// The rendered parameters and environment, if they differ from the definition.
    pub rendered: Option<Rendered>,
    /// Set once the worker has been asked to stop the attempt.
    pub stop: Option<StopReason>,
    /// The forced result that applies once the attempt has stopped.
    pub ruling: Option<ForcedResult>,
    /// The remote job, if the task is one.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub job: Since<2, Option<Box<Job>>>,
    /// How long the attempt runs without a leader. It is fixed at the assignment, so that the
    /// worker and every leader use the same value.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub grace: Since<3, Option<DurationMs>>,
}

/// A task result forced by an operator.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ForcedResult {
    /// The result.
    pub end: TaskEnd,
    /// The outputs to record for a success, as a JSON object.
    pub outputs: Option<Json>,
}

impl RunningAttempt {
    /// Returns when the work began: for a job that was taken over, with its first attempt.
    #[must_use]
    pub fn started_at(&self) -> UnixMs {
        self.job.as_ref().map_or(self.assigned_at, |job| job.started_at)
    }

    /// Whether the attempt's job may exist, but no worker follows it.
    #[must_use]
    pub fn is_orphaned(&self) -> bool {
        self.job.as_ref().is_some_and(|job| job.orphan.is_some())
    }

    /// Whether only the attempt's worker can reach its job.
    pub(crate) fn is_pinned(&self) -> bool {
        self.job.as_ref().is_some_and(|job| job.is_pinned)
    }

    /// Whether the job may be taken over once more.
    pub(crate) fn has_take_overs_left(&self) -> bool {
        let limit = if self.stop.is_some() { 2 * TAKE_OVERS_MAX } else { TAKE_OVERS_MAX };
        self.job.as_ref().is_some_and(|job| job.take_overs < limit)
    }

    /// Returns when the attempt misses its deadline.
    pub(crate) fn deadline_at(&self, deadline: Option<DurationMs>) -> Option<UnixMs> {
        deadline.map(|deadline| self.started_at().after(deadline))
    }

    /// Returns when the attempt times out.
    pub(crate) fn timeout_at(&self, timeout: Option<DurationMs>) -> Option<UnixMs> {
        timeout.map(|timeout| self.started_at().after(timeout))
    }
}

/// The instructions for an attempt, with templates evaluated.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Rendered {
    /// Replaces the parameters in the definition.
    pub params: Json,
    /// Replaces the environment of the task and of the workflow.
    pub env: BTreeMap<String, String>,
    /// Where to insert secret values, ordered by position within each string.
    pub secrets: Vec<SecretSlot>,
    /// The setup scripts of the selected environments: the workflow's, then the task's.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub setup: Since<2, Option<String>>,
    /// The named connections, which the leader expands in the start order.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub connections: Since<3, Option<Box<AttemptConnections>>>,
}

/// The reason for stopping a running attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StopReason {
    /// The run was cancelled or timed out, or an operator ended the task.
    Cancelled,
    /// The attempt exceeded the task's timeout.
    TimedOut,
    /// Cancelled, with an explicit grace period for the process to exit.
    CancelledWithin(DurationMs),
    /// Preempted by higher-priority work. The task restarts later.
    Preempted,
}

/// A finished attempt.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct AttemptRecord {
    /// The attempt number.
    pub attempt: Attempt,
    /// The worker that ran the attempt.
    pub worker: WorkerId,
    /// The fencing token: the log index of the assignment.
    pub token: FencingToken,
    /// When the attempt was assigned.
    pub assigned_at: UnixMs,
    /// When the outcome was recorded.
    pub ended: LogStamp,
    /// How the attempt ended.
    pub outcome: Outcome,
    /// Whether the worker reported the outcome after the attempt was declared lost.
    pub late: bool,
    /// Resource usage, if the worker measured it.
    pub usage: Usage,
    /// The remote job, if one may have been submitted.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub job: Since<2, Option<Box<JobRecord>>>,
    /// The code of a broken outcome; see [`Self::reason()`].
    #[serde(default, skip_serializing_if = "ReasonCode::is_omitted")]
    pub reason_code: ReasonCode,
    /// The result of a lost attempt, if its worker reported one that did not count.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub late_result: Since<3, Option<Box<LateResult>>>,
    /// See [`ReportTask::error`](crate::command::ReportTask::error).
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub error: Since<3, Option<String>>,
    /// The checksums of the log and the artifacts, if the worker reported them.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub files: Since<3, Option<AttemptFiles>>,
}

/// How an attempt ended.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Outcome {
    /// The attempt succeeded.
    Succeeded {
        /// A JSON object of at most [`OUTPUT_BYTES_MAX`] bytes. Always `None` in an
        /// [`AttemptRecord`], because outputs are stored only once, in [`Task::outputs`].
        outputs: Option<Json>,
    },
    /// The process exited with a non-zero code.
    Exited {
        /// The exit code.
        code: i32,
    },
    /// The process was killed by a signal that the worker did not send.
    Signalled {
        /// The signal number.
        signal: i32,
    },
    /// The attempt could not be started, or its result was unusable.
    Broken {
        /// A human-readable reason.
        reason: String,
    },
    /// The worker stopped the attempt on request, possibly before starting it.
    Stopped,
    /// The worker returned the attempt unstarted, because it is shutting down or its lease ended.
    Returned,
    /// The worker was lost, or restarted without the attempt.
    Lost,
    /// The attempt was preempted. The worker reports this as [`Stopped`](Self::Stopped).
    Preempted,
    /// The script skipped its task with this exit code.
    #[serde(serialize_with = "crate::format::since::<3, _, _>")]
    Skipped(i32),
    /// The script asked to be started again later.
    #[serde(serialize_with = "crate::format::since::<3, _, _>")]
    Rescheduled(Box<Reschedule>),
}

impl Outcome {
    /// The outcome of a script that did not fail, but whose background jobs had to be killed.
    #[must_use]
    pub fn unfinished() -> Self {
        // Stored text: part of format 6, do not reword.
        let reason = "the script's background jobs were killed before they had finished; wait \
                      for each of them, or set `allow_background` if they are only helpers";
        Self::Broken { reason: reason.to_owned() }
    }

    /// Returns the exit code, if the process ran to its end.
    #[must_use]
    pub fn exit_code(&self) -> Option<i32> {
        match self {
            Self::Succeeded { .. } => Some(0),
            Self::Exited { code } | Self::Skipped(code) => Some(*code),
            Self::Rescheduled(request) => Some(request.code),
            Self::Signalled { .. }
            | Self::Broken { .. }
            | Self::Stopped
            | Self::Returned
            | Self::Lost
            | Self::Preempted => None,
        }
    }

    /// Removes the state from a request to reschedule.
    pub(crate) fn take_state(&mut self) -> Option<Box<str>> {
        let Self::Rescheduled(request) = self else { return None };
        request.state.take().map(String::into_boxed_str)
    }
}

/// Maximum size of outputs in bytes, since they are written to the log and kept in memory. Larger
/// outputs make the attempt [`Broken`](Outcome::Broken).
pub const OUTPUT_BYTES_MAX: usize = 64 * 1024;

/// The resource usage of an attempt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Usage {
    /// Time from start to exit, measured by the worker's monotonic clock.
    pub wall: DurationMs,
    /// User CPU time in microseconds.
    pub user_us: u64,
    /// System CPU time in microseconds.
    pub system_us: u64,
    /// Peak resident set size in KiB.
    pub memory_kib_max: u64,
    /// The number of processes that the worker killed because they outlived the main process.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub killed_processes: Since<2, u32>,
    /// The limit that the attempt ran into. Memory takes precedence.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub limit_reached: Since<2, Option<LimitReached>>,
}

// Stored text: part of format 1, do not reword.
impl fmt::Display for TaskStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Waiting(_) => f.write_str("waiting"),
            Self::Deciding => f.write_str("deciding"),
            Self::Ready => f.write_str("ready"),
            Self::Running(running) => {
                write!(f, "running {} on {}", running.attempt, running.worker)
            }
            Self::Delayed { at } => write!(f, "delayed until {at}"),
            Self::Asking { .. } => f.write_str("asking"),
            Self::Retrying { at } => write!(f, "retrying at {at}"),
            Self::Held => f.write_str("held"),
            Self::Nested => f.write_str("nested"),
            Self::Awaiting => f.write_str("awaiting"),
            Self::Ended(end) => end.fmt(f),
        }
    }
}

impl fmt::Display for ManualAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Retry => "retry",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Skipped => "skipped",
            Self::Killed => "killed",
        })
    }
}

// Stored text: part of format 1, do not reword.
impl fmt::Display for TaskEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::TimedOut => "timed_out",
            Self::Skipped => "skipped",
            Self::Disabled => "disabled",
            Self::UpstreamFailed => "upstream_failed",
            Self::Cancelled => "cancelled",
            Self::Lost => "lost",
        })
    }
}

/// How an upstream task's result counts for a downstream task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum UpstreamResult {
    /// The upstream task succeeded, or counts as succeeded.
    Succeeded,
    /// The upstream task failed.
    Failed,
    /// The upstream task was skipped.
    Skipped,
    /// The upstream task is a switch that chose other targets.
    Untaken,
    /// The upstream task is a switch that chose this task. Counts as neither success nor failure.
    Taken,
}
