//! Records the settings of a worker's process before its session starts, so that it gets no task
//! under those of an earlier process.

use quorate_model::command::SetWorkerProfile;
use quorate_model::{Command, Feature, Worker, WorkerProfile};
use quorate_runtime::protocol::messages::ToWorker;
use tracing::info;

use super::reconcile::LATER;
use super::{Admitted, DEADLINE, Sessions};

fn refusal(reason: &str) -> ToWorker {
    ToWorker::Refused { reason: reason.to_owned(), forget_id: false }
}

impl Sessions {
    /// Refuses a worker whose settings the cluster cannot record yet.
    pub(super) fn check_profile(&self, profile: &WorkerProfile) -> Result<(), ToWorker> {
        if profile.is_ephemeral && !self.node.cluster_version().has(Feature::WorkerLifeCycle) {
            return Err(refusal(
                "--ephemeral needs cluster version 5; run `quorate cluster upgrade finalize`",
            ));
        }
        Ok(())
    }

    pub(super) async fn record_profile(
        &self,
        term: u64,
        Admitted { worker, epoch, .. }: Admitted,
        profile: WorkerProfile,
    ) -> Result<(), ToWorker> {
        let set = SetWorkerProfile { worker, epoch, profile };
        if !self.node.with_state(|state| set.is_change(state)) {
            return Ok(());
        }
        if !self.node.cluster_version().has(Feature::WorkerLifeCycle) {
            // Only a new registration records them, and it would end the running tasks.
            let is_busy = self.node.with_state(|it| it.workers().get(&worker).map(Worker::is_busy));
            let is_busy = is_busy.unwrap_or_default();
            return if is_busy { Ok(()) } else { Err(refusal("the worker has new settings")) };
        }
        let request = [Command::SetWorkerProfile(set).into()];
        let mut committed =
            self.node.propose_as(term, &request, DEADLINE).await.map_err(|_| LATER)?;
        committed.pop().ok_or(LATER)?.answer.reply.map_err(|why| refusal(&why.to_string()))?;
        info!(%worker, "recorded the worker's settings");
        Ok(())
    }
}
