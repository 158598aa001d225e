//! Remote jobs: work that an engine runs for a task, such as a container or a Spark application.
//!
//! A job can outlive the worker that submitted it, so the end of a lease does not prove that it has
//! stopped. The task therefore stays running while its job may exist. An attempt that loses its
//! worker becomes an [`Orphan`], and a new attempt takes the same job over.
//!
//! ```text
//! Reserved ──before the engine is called──► Submitting ──the engine answered──► Submitted
//! ```

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::format::{Feature, FormatVersion, Since};
use crate::types::checkpoint::{Checkpoint, Doubt};
use crate::types::id::{Attempt, DurationMs, Name, RunId, TaskId, UnixMs, WorkerId};
use crate::types::reason::ReasonCode;
use crate::types::task::Usage;
use crate::types::worker::SLOTS_MAX;

/// Maximum size of a job's id in bytes. A longer id is rejected.
pub const JOB_ID_BYTES_MAX: usize = 1_024;

/// Maximum size of a job's link in bytes. A longer link is dropped.
pub const JOB_LINK_BYTES_MAX: usize = 2_048;

/// Maximum size of a job's status text in bytes. A longer text is truncated.
pub const JOB_STATUS_BYTES_MAX: usize = 1_024;

/// Maximum number of task kinds that a worker advertises.
pub const WORKER_KINDS_MAX: usize = 64;

/// How many take-overs in a row may end quickly before the job waits for an operator. This keeps a
/// job that crashes its workers from doing so forever. A job that must stop gets twice as many.
pub const TAKE_OVERS_MAX: u32 = 50;

/// An attempt that lasts this long resets the count of take-overs.
pub(crate) const STABLE_AFTER: DurationMs = DurationMs(10 * 60_000);

/// The longest delay before a take-over.
const BACKOFF_MAX: DurationMs = DurationMs(60_000);

/// Marks a task as a remote job, and says which workers can run it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct JobKind {
    /// The kind that the worker must advertise, such as `docker`.
    pub kind: Name,
    /// The slot that an attempt takes.
    pub slot: SlotKind,
}

/// The two kinds of slot that a worker has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SlotKind {
    /// An ordinary slot, for work that loads the worker's machine.
    Local,
    /// One of [`WorkerKinds::remote_slots`], for a job that the worker only follows.
    Remote,
}

/// The remote jobs that a worker can run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WorkerKinds {
    /// The kinds; at most [`WORKER_KINDS_MAX`].
    pub kinds: BTreeSet<Name>,
    /// How many jobs the worker follows in addition to its ordinary slots; at most [`SLOTS_MAX`].
    pub remote_slots: u32,
}

impl WorkerKinds {
    /// Applies the limits. A rejection would keep the worker from running ordinary tasks too.
    pub(crate) fn bounded(self) -> Self {
        let kinds = self.kinds.into_iter().take(WORKER_KINDS_MAX).collect();
        Self { kinds, remote_slots: self.remote_slots.min(SLOTS_MAX) }
    }
}

/// How far the submission of a job has got. It never goes back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobPhase {
    /// The job has a name, and nothing was sent to the engine.
    Reserved,
    /// A submission may have reached the engine, or may still reach it.
    Submitting,
    /// The engine accepted the job, and its id is known.
    Submitted,
}

/// The job of a running attempt.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Job {
    /// See [`job_name`].
    pub name: String,
    /// How far the submission has got.
    pub phase: JobPhase,
    /// The engine's id for the job.
    pub id: Option<String>,
    /// Where users can see the job. It comes from the engine and may be any text.
    pub link: Option<String>,
    /// Why the job does not progress; empty if nothing is wrong.
    pub status: String,
    /// Whether only an operator can resolve `status`.
    pub needs_operator: bool,
    /// Whether only the attempt's worker can reach the job, as with a container.
    pub is_pinned: bool,
    /// When the job's first attempt was assigned. The timeout and the deadline count from here.
    pub started_at: UnixMs,
    /// The number of take-overs since an attempt last ran for ten minutes.
    pub take_overs: u32,
    /// Set while no worker follows the job.
    pub orphan: Option<Orphan>,
    /// Whether an alert has said that the job must stop and needs an operator.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub is_stranded: Since<3, bool>,
    /// The last checkpoint, if the job belongs to a local task.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub checkpoint: Since<3, Option<Checkpoint>>,
    /// Set if it is unknown whether the job took effect.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub doubt: Since<3, Option<Doubt>>,
    /// Whether a task that holds by default may have had an effect that `phase` and `doubt` do not
    /// show: a statement has committed by itself, or a restore has removed later entries.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub may_have_effect: Since<6, bool>,
}

/// An attempt whose worker no longer follows its job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Orphan {
    /// The earliest time for the take-over.
    pub due: UnixMs,
    /// The usage that the worker reported, if any.
    pub usage: Usage,
}

/// The job of a finished attempt.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct JobRecord {
    /// See [`job_name`].
    pub name: String,
    /// The engine's id for the job.
    pub id: Option<String>,
    /// Where users can see the job.
    pub link: Option<String>,
    /// The state of the job when the attempt ended.
    pub end: JobEnd,
    /// Why the job was abandoned, or the last problem before it was taken over; may be empty.
    pub note: String,
    /// The code of `note`; see [`Self::reason()`].
    #[serde(default, skip_serializing_if = "ReasonCode::is_omitted")]
    pub note_code: ReasonCode,
    /// Whether it is unknown if the job took effect.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub is_in_doubt: Since<4, bool>,
}

/// The state of a job at the end of an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobEnd {
    /// The engine confirmed that the job is over.
    Confirmed,
    /// The next attempt continued with the same job.
    TakenOver,
    /// An operator abandoned the job, or forgot the worker that it was pinned to.
    Abandoned,
}

/// The reason a command about a job was rejected.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
pub enum JobError {
    /// The task is not running, is not a remote job, or has submitted nothing.
    #[error("task {0} has no submitted job; only a running remote job can be abandoned")]
    NoJob(TaskId),
    /// The task has another job than the one that the command names.
    #[error("the current job of task {0} is {1}; check the task again")]
    OtherJob(TaskId, String),
    /// The job must not be submitted, because the attempt was asked to stop.
    #[error("task {0} is stopping, so its job must not be submitted")]
    Stopping(TaskId),
    /// The change would skip a phase or go back.
    #[error("the job of task {0} is in another phase")]
    WrongPhase(TaskId),
    /// The id is empty or too long.
    #[error("the job id of task {0} must have 1 to {JOB_ID_BYTES_MAX} bytes")]
    BadId(TaskId),
    /// A worker follows the job, the backoff has not ended, or the take-overs are used up.
    #[error("the job of task {0} is not due for a take-over")]
    NotDue(TaskId),
    /// Only another worker can reach the job.
    #[error("the job of task {0} is pinned to worker {1}")]
    Pinned(TaskId, WorkerId),
    /// The worker does not advertise the task's kind.
    #[error("worker {1} cannot run the kind of task {0}")]
    KindMissing(TaskId, WorkerId),
}

/// Returns the name of the job that `attempt` submits: a DNS label of at most 52 characters.
///
/// No name repeats, because every rerun and `for_each` has its own run, and attempt numbers keep
/// rising when a task is reopened.
#[must_use]
pub fn job_name(task: TaskId, attempt: Attempt) -> String {
    // Stored text: part of format 2, do not reword.
    format!("q-{}-{}-{}", task.run.0.simple(), task.index, attempt.0)
}

/// Returns the task that a job belongs to, or `None` if [`job_name`] cannot produce the name.
#[must_use]
pub fn task_of_job(name: &str) -> Option<TaskId> {
    let (run, rest) = name.strip_prefix("q-")?.split_once('-')?;
    let (index, attempt) = rest.split_once('-')?;
    let task = TaskId { run: RunId(run.parse().ok()?), index: index.parse().ok()? };
    (job_name(task, Attempt(attempt.parse().ok()?)) == name).then_some(task)
}

impl Job {
    /// Reserves the name of a new job.
    pub(crate) fn reserved(task: TaskId, attempt: Attempt, started_at: UnixMs) -> Self {
        Self {
            name: job_name(task, attempt),
            phase: JobPhase::Reserved,
            id: None,
            link: None,
            status: String::new(),
            needs_operator: false,
            is_pinned: false,
            started_at,
            take_overs: 0,
            orphan: None,
            is_stranded: Since(false),
            checkpoint: Since(None),
            doubt: Since(None),
            may_have_effect: Since(false),
        }
    }

    /// Whether the engine may have the job.
    #[must_use]
    pub fn may_exist(&self) -> bool {
        self.phase != JobPhase::Reserved
    }

    /// Returns the delay before the next take-over: none at first, then 1 s, doubling to a minute.
    pub(crate) fn backoff(&self) -> DurationMs {
        let Some(doublings) = self.take_overs.checked_sub(1) else { return DurationMs(0) };
        DurationMs(1_000 << doublings.min(6)).min(BACKOFF_MAX)
    }

    /// Describes the job for the record of an attempt, unless nothing was submitted or a local
    /// task simply ended.
    pub(crate) fn record(&self, end: JobEnd, version: FormatVersion) -> Option<Box<JobRecord>> {
        let (name, id, link) = (self.name.clone(), self.id.clone(), self.link.clone());
        let is_local = self.checkpoint.is_some();
        let note = match (end, self.doubt.as_ref()) {
            (JobEnd::Confirmed, Some(doubt)) => doubt.reason.clone(),
            (JobEnd::Confirmed, None) if !is_local => String::new(),
            _ => self.status.clone(),
        };
        let is_routine = is_local && end == JobEnd::Confirmed && self.take_overs == 0;
        (self.may_exist() && !(is_routine && note.is_empty())).then(|| {
            let is_unsettled = self.doubt.is_some() || is_local && end == JobEnd::Abandoned;
            let is_in_doubt = Since(is_unsettled && version.has(Feature::OnceOnlyWork));
            let note_code = ReasonCode::default();
            Box::new(JobRecord { name, id, link, end, note, note_code, is_in_doubt })
        })
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::types::workflow::validate::TASKS_MAX;

    #[test]
    fn longest_job_name_is_a_short_dns_label_that_names_its_task() {
        let task = TaskId::new(RunId(Uuid::max()), TASKS_MAX);
        let name = job_name(task, Attempt(u32::MAX));
        assert!(name.len() <= 52, "{name}");
        assert!(name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-'));
        assert_eq!(task_of_job(&name), Some(task));
    }

    #[test]
    fn foreign_names_belong_to_no_task() {
        let name = job_name(TaskId::new(RunId(Uuid::max()), 3), Attempt(1));
        let similar = [name.to_uppercase(), name.replace("-3-", "-03-"), format!("{name}-x")];
        for foreign in similar.iter().map(String::as_str).chain(["", "q-", "q-a-1-1", "web"]) {
            assert_eq!(task_of_job(foreign), None, "{foreign}");
        }
    }

    #[test]
    fn backoff_doubles_up_to_a_minute() {
        let job = Job::reserved(TaskId::default(), Attempt(1), UnixMs(0));
        let after = |take_overs| Job { take_overs, ..job.clone() }.backoff().0;
        assert_eq!([0, 1, 2, 6, 7, u32::MAX].map(after), [0, 1_000, 2_000, 32_000, 60_000, 60_000]);
    }
}
