//! Record the progress of a remote job.

use serde::{Deserialize, Serialize};

use crate::apply::job::{alert_if_stranded, bounded_status};
use crate::apply::output::Output;
use crate::state::State;
use crate::types::checkpoint::{AUTOCOMMIT_CHECKPOINT, CHECKPOINT_BYTES_MAX, Checkpoint, Doubt};
use crate::types::effect::{Dispatch, Event};
use crate::types::job::{JOB_ID_BYTES_MAX, JOB_LINK_BYTES_MAX, Job, JobError, JobPhase};
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::task::TaskStatus;

/// Changes the job of a running attempt. Proposed for the worker that follows it.
///
/// The command is fenced: it is rejected once the attempt is orphaned or superseded. A worker that
/// waits for its acceptance before each step therefore cannot act for an attempt that it has lost.
/// Repeating a change is harmless.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateJob {
    /// Must be the running attempt, and not be orphaned.
    pub dispatch: Dispatch,
    /// The change.
    pub change: JobChange,
}

/// A change to a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobChange {
    /// The worker is about to submit the job. Rejected if the attempt must stop, or the job's id is
    /// known.
    Submitting {
        /// Whether only this worker can reach the job. A pin is never removed.
        is_pinned: bool,
    },
    /// The engine has the job. Must follow `Submitting`, and replaces an earlier id and link.
    Submitted {
        /// The engine's id; 1 to [`JOB_ID_BYTES_MAX`] bytes.
        id: String,
        /// Where users can see the job. Dropped if it exceeds [`JOB_LINK_BYTES_MAX`].
        link: Option<String>,
    },
    /// The reason why the job does not progress has changed.
    Status {
        /// Empty if nothing is wrong. Truncated to
        /// [`JOB_STATUS_BYTES_MAX`](crate::JOB_STATUS_BYTES_MAX).
        text: String,
        /// Whether waiting will not help.
        needs_operator: bool,
    },
    /// A local task is about to take a step. Rejected if the attempt must stop, so the log decides
    /// a race between a cancellation and a commit.
    #[serde(serialize_with = "crate::format::since::<3, _, _>")]
    Checkpoint(Checkpoint),
    /// The outcome of the job cannot be determined.
    #[serde(serialize_with = "crate::format::since::<3, _, _>")]
    InDoubt(Doubt),
}

impl UpdateJob {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        self.check(state)?;

        let Self { dispatch: Dispatch { task, .. }, change } = self;
        if let TaskStatus::Running(running) = &mut state.task_mut(task).status
            && running.job.is_none()
        {
            running.job.0 =
                Some(Box::new(Job::reserved(task, running.attempt, running.assigned_at)));
        }
        let holds_by_default = *state.task_definition(task)?.conduct.holds_by_default;
        let job = state.job_mut(task).ok_or(JobError::NoJob(task))?;
        match change {
            JobChange::Submitting { is_pinned } => {
                job.phase = JobPhase::Submitting;
                job.is_pinned |= is_pinned;
            }
            JobChange::Submitted { id, link } => {
                job.phase = JobPhase::Submitted;
                job.id = Some(id);
                job.link = link.filter(|link| (1..=JOB_LINK_BYTES_MAX).contains(&link.len()));
            }
            JobChange::Status { text, needs_operator } => {
                job.status = bounded_status(&text);
                job.needs_operator = needs_operator && !text.is_empty();
                alert_if_stranded(state, task);
            }
            JobChange::Checkpoint(next) => {
                job.may_have_effect.0 |= holds_by_default && next.state == AUTOCOMMIT_CHECKPOINT;
                if job.checkpoint.as_ref().is_none_or(|last| last.sequence < next.sequence) {
                    (job.phase, job.id) = (JobPhase::Submitted, Some(next.id.clone()));
                    job.checkpoint.0 = Some(next);
                }
            }
            JobChange::InDoubt(doubt) => {
                job.doubt.0 = Some(Doubt { reason: bounded_status(&doubt.reason), ..doubt });
            }
        }
        output.events.push(Event::Task(task));
        Ok(Reply::Done)
    }

    fn check(&self, state: &State) -> Result<(), Rejection> {
        let Dispatch { task, attempt, .. } = self.dispatch;
        let found = state.task(task)?;
        let running = found.running_attempt().filter(|running| !running.is_orphaned());
        let running = running
            .filter(|running| Dispatch::of(task, running) == self.dispatch)
            .ok_or(Rejection::StaleAttempt { task, attempt, current: found.attempts_begun })?;
        if let JobChange::Checkpoint(next) = &self.change {
            // An application exists whether or not its record is accepted.
            let is_fact = state.task_definition(task).is_ok_and(|it| it.conduct.tracks_yarn);
            let error = if running.stop.is_some() && !is_fact {
                JobError::Stopping(task)
            } else if !(1..=JOB_ID_BYTES_MAX).contains(&next.id.len()) {
                JobError::BadId(task)
            } else if next.state.len() > CHECKPOINT_BYTES_MAX
                || running.job.as_ref().is_some_and(|job| job.checkpoint.is_none())
            {
                JobError::WrongPhase(task)
            } else {
                return Ok(());
            };
            return Err(error.into());
        }
        let phase = running.job.as_ref().ok_or(JobError::NoJob(task))?.phase;
        let error = match (&self.change, phase) {
            (JobChange::Submitting { .. }, _) if running.stop.is_some() => JobError::Stopping(task),
            (JobChange::Submitting { .. }, JobPhase::Submitted)
            | (JobChange::Submitted { .. }, JobPhase::Reserved) => JobError::WrongPhase(task),
            (JobChange::Submitted { id, .. }, _)
                if id.is_empty() || id.len() > JOB_ID_BYTES_MAX =>
            {
                JobError::BadId(task)
            }
            _ => return Ok(()),
        };
        Err(error.into())
    }
}
