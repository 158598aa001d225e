//! Hands results over between the keepers, the saved files and the outbox.

use quorate_model::workflow::OnMasterLoss;

use super::Agent;
use crate::keeper::KeeperRequest;
use crate::outbox::reported_dispatch;

impl Agent {
    /// Moves the saved results to the outbox. Call it when the keepers have listed their tasks,
    /// because no collector runs then, and before the session starts.
    pub(super) fn report_saved(&mut self) {
        for report in self.setup.host.results.all() {
            let dispatch = reported_dispatch(&report);
            if !self.knows(&dispatch) {
                tracing::info!(%dispatch, "found the saved result of an attempt");
                self.report(dispatch, &report);
            }
        }
        if let Err(error) = self.catch_up().and_then(|()| self.setup.host.results.clear()) {
            tracing::warn!(%error, "cannot remove the saved results; they will be reported again");
        }
    }

    /// Tells the keepers to forget finished attempts, provided that their reports are persisted.
    /// Otherwise a collector or the next agent has to determine the results again.
    pub(super) async fn forget_settled(&mut self) {
        if let Err(error) = self.catch_up() {
            tracing::warn!(%error, "cannot save reports; the keeper still has their attempts");
            return;
        }
        for of in [OnMasterLoss::Stop, OnMasterLoss::Continue] {
            let settled = self.attempts.take_settled(of);
            if !settled.is_empty() {
                self.order(of, &KeeperRequest::Forget(settled)).await;
            }
        }
    }
}
