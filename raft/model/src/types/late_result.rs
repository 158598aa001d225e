//! Results that a worker reports after their attempt was declared lost.

use serde::{Deserialize, Serialize};

use crate::types::checksum::AttemptFiles;
use crate::types::id::{Attempt, FencingToken, TaskId, WorkerId};
use crate::types::task::{AttemptRecord, LogStamp, Outcome, Task, Usage};

/// The report of an attempt that is no longer running.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LateReport {
    /// The task.
    pub task: TaskId,
    pub(crate) attempt: Attempt,
    pub(crate) token: FencingToken,
    pub(crate) worker: WorkerId,
    pub(crate) outcome: Outcome,
    pub(crate) usage: Usage,
    pub(crate) is_job_over: bool,
    pub(crate) error: Option<String>,
    pub(crate) files: Option<AttemptFiles>,
    pub(crate) mark: LogStamp,
}

/// The real result of a lost attempt, which came too late to decide its task.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LateResult {
    /// How the attempt ended, without its outputs.
    pub outcome: Outcome,
    /// When the result was recorded.
    pub mark: LogStamp,
}

impl Task {
    /// Whether a lost attempt ran to its end, and a later attempt was given the same work. An
    /// attempt that only took over the same remote job repeats nothing.
    #[must_use]
    pub fn has_repeated(&self, record: &AttemptRecord) -> bool {
        let outcome = record.late_result.as_ref().map(|late| &late.outcome);
        if outcome.and_then(Outcome::exit_code).is_none() {
            return false;
        }
        let latest_job = match self.running_attempt() {
            Some(running) => running.job.as_ref().map(|job| &job.name),
            None => self.attempts.last().and_then(|last| last.job.as_ref()).map(|job| &job.name),
        };
        record.attempt < self.attempts_begun
            && record.job.as_ref().is_none_or(|job| Some(&job.name) != latest_job)
    }
}
