//! Serves the requests that workers make about remote jobs.

use quorate_model::command::{JobChange, SetWorkerKinds, UpdateJob};
use quorate_model::format::Since;
use quorate_model::{Command, JobError, Rejection, State, TaskId, WorkerId, WorkerKinds};
use quorate_runtime::protocol::job::{JOB_NAMES_MAX, JobVerdict};
use quorate_runtime::protocol::messages::ToWorker;
use tokio::sync::mpsc;
use tracing::{debug, info, warn};

use super::{Admitted, DEADLINE, Sessions};

impl Sessions {
    /// Commits a change to a job and answers the worker. Without an answer, the worker resends it.
    pub(super) async fn update_job(
        &self,
        term: u64,
        from: Admitted,
        outgoing: &mpsc::Sender<ToWorker>,
        sequence: u64,
        update: UpdateJob,
    ) {
        let task = update.dispatch.task;
        let is_status = matches!(update.change, JobChange::Status { .. });
        // The session is authorized as one worker, and apply checks that the attempt is that
        // worker's. Together they keep a worker credential from changing the jobs of another.
        let is_own = update.dispatch.worker == from.worker;
        let verdict = if is_own && self.node.with_state(|state| repeats_status(state, &update)) {
            JobVerdict::Accepted
        } else if is_own {
            let request = Command::UpdateJob(update).into();
            let committed = self.node.propose_as(term, &[request], DEADLINE).await;
            let Some(committed) = committed.ok().and_then(|mut all| all.pop()) else {
                return debug!(%task, "job update not recorded");
            };
            match committed.answer.reply {
                Ok(_) => JobVerdict::Accepted,
                Err(Rejection::Job(JobError::Stopping(_))) => JobVerdict::Stopping,
                Err(rejection) => {
                    info!(%task, %rejection, "job update refused");
                    JobVerdict::Stale
                }
            }
        } else {
            warn!(%task, worker = %from.worker, "refused an update to the job of another worker");
            JobVerdict::Stale
        };
        let has_other_worker = Since(is_own && is_status && self.may_give_back(from.worker, task));
        drop(outgoing.send(ToWorker::JobUpdated { sequence, verdict, has_other_worker }).await);
    }

    /// Whether a worker may give back a task that it cannot submit.
    fn may_give_back(&self, worker: WorkerId, task: TaskId) -> bool {
        let connected = self.with_queue_space();
        let now = self.node.log_time();
        connected.contains(&worker)
            && self.node.with_state(|state| state.has_other_worker(task, &connected, now))
    }

    /// Tells a worker which jobs it may remove. The read is linearizable: a stale state could lack
    /// a running job.
    pub(super) async fn find_unused_jobs(
        &self,
        term: u64,
        outgoing: &mpsc::Sender<ToWorker>,
        request: u64,
        mut names: Vec<String>,
    ) {
        if let Err(error) = self.node.confirm_leadership(term, DEADLINE).await {
            return debug!(%error, "cannot list unused jobs without a quorum");
        }
        names.truncate(JOB_NAMES_MAX);
        self.node.with_state(|state| names.retain(|name| state.is_job_unused(name)));
        let cluster = self.node.cluster();
        drop(outgoing.send(ToWorker::UnusedJobs { request, cluster, names }).await);
    }

    /// Records the kinds in a worker's renewal, if they have changed.
    pub(super) async fn record_kinds(&self, term: u64, from: Admitted, kinds: WorkerKinds) {
        let Admitted { worker, epoch, .. } = from;
        let set = SetWorkerKinds { worker, epoch, kinds };
        if !self.node.with_state(|state| set.is_change(state)) {
            return;
        }
        match self.node.propose_as(term, &[Command::SetWorkerKinds(set).into()], DEADLINE).await {
            Ok(_) => info!(%worker, "the task kinds of the worker changed"),
            // The next renewal retries this.
            Err(error) => debug!(%worker, %error, "could not record the task kinds of the worker"),
        }
    }
}

/// Whether an update only repeats the committed status, which needs no log entry.
fn repeats_status(state: &State, update: &UpdateJob) -> bool {
    let JobChange::Status { text, needs_operator } = &update.change else { return false };
    let running = state.task(update.dispatch.task).ok().and_then(|task| task.running_attempt());
    let job = running.filter(|it| it.token == update.dispatch.token).and_then(|it| it.job.as_ref());
    job.is_some_and(|job| {
        job.orphan.is_none() && job.status == *text && job.needs_operator == *needs_operator
    })
}
