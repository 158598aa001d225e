//! Records the settings of a worker's process before its session starts, so that it gets no task
//! under those of an earlier process.

use quorate_model::command::SetWorkerProfile;
use quorate_model::{Command, WorkerProfile};
use quorate_runtime::protocol::messages::ToWorker;
use tracing::info;

use super::reconcile::LATER;
use super::{Admitted, DEADLINE, Sessions};

fn refusal(reason: &str) -> ToWorker {
    ToWorker::Refused { reason: reason.to_owned(), forget_id: false }
}

impl Sessions {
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
        let request = [Command::SetWorkerProfile(set).into()];
        let mut committed =
            self.node.propose_as(term, &request, DEADLINE).await.map_err(|_| LATER)?;
        committed.pop().ok_or(LATER)?.answer.reply.map_err(|why| refusal(&why.to_string()))?;
        info!(%worker, "recorded the worker's settings");
        Ok(())
    }
}
