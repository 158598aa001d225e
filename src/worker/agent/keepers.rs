//! Replaces keepers of an older release, which cannot isolate tasks.

use quorate_model::workflow::OnMasterLoss;

use super::Agent;

impl Agent {
    /// Ends each outdated keeper that has no attempts. A new keeper then takes its place, as after
    /// a crash.
    pub(super) async fn replace_outdated_keepers(&mut self) {
        for of in [OnMasterLoss::Stop, OnMasterLoss::Continue] {
            // The keeper's records are the only copy of reports that are not on disk yet.
            if self.is_attached
                && self.setup.keepers.is_outdated(of)
                && !self.attempts.has_any(of)
                && self.catch_up().is_ok()
            {
                self.attempts.take_settled(of);
                self.setup.keepers.replace(of).await;
            }
        }
    }
}
