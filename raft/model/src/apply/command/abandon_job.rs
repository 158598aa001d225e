//! Stop waiting for a remote job.

use serde::{Deserialize, Serialize};

use crate::apply::attempt;
use crate::apply::output::Output;
use crate::state::State;
use crate::types::effect::{Dispatch, Effect};
use crate::types::id::TaskId;
use crate::types::job::JobError;
use crate::types::reason::Reason;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::task::StopReason;
use crate::types::workflow::OnLost;

/// Ends a task's attempt as lost, although the engine has not confirmed that its job is over. This
/// lets an operator end a task whose engine no longer exists.
///
/// A cancellation or a forced result then applies. Otherwise the task is held, or ends as lost with
/// `on_lost: fail`. It never starts a new job by itself, because the old one may still run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AbandonJob {
    /// Must be running, with a job that may exist. Its run may be stopping.
    pub task: TaskId,
    /// The name of the job to abandon, or `None` for whichever job the task has.
    pub job: Option<String>,
    /// The self-reported name of the user; may be empty.
    pub by: String,
    /// The user's comment; may be empty.
    pub comment: String,
}

impl AbandonJob {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { task, job: name, by, comment } = self;
        let running = state.task(task)?.running_attempt().ok_or(JobError::NoJob(task))?;
        let job = running.job.as_deref().filter(|job| job.may_exist());
        let job = job.ok_or(JobError::NoJob(task))?;
        if name.is_some_and(|name| name != job.name) {
            return Err(JobError::OtherJob(task, job.name.clone()).into());
        }
        let on_lost = match state.task_definition(task)?.on_lost {
            OnLost::Fail => OnLost::Fail,
            OnLost::Retry | OnLost::Hold => OnLost::Hold,
        };

        if !running.is_orphaned() {
            output.effects.push(Effect::Stop(Dispatch::of(task, running), StopReason::Cancelled));
        }
        let reason = match (by.is_empty(), comment.is_empty()) {
            (true, true) => Reason::job_abandoned(),
            (true, false) => Reason::job_abandoned_with_comment(&comment),
            (false, true) => Reason::job_abandoned_by(&by),
            (false, false) => Reason::job_abandoned_by_with_comment(&by, &comment),
        };
        attempt::abandon(state, output, task, on_lost, &reason);
        Ok(Reply::Done)
    }
}
