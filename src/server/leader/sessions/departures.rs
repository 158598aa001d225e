//! Takes back the attempts that were on their way to a worker when it left.

use quorate_model::{Effect, Request, State};

use super::stalls::returned;
use super::{Admitted, DEADLINE, Sessions};

impl Sessions {
    /// Releases the lease of a worker whose reports are all recorded. Its other attempts never
    /// began, so they are returned and not lost.
    pub(super) async fn see_off(&self, term: u64, from: Admitted) {
        let is_leaving =
            |state: &State| state.workers().get(&from.worker).is_none_or(|it| it.leaving.is_some());
        // No assignment can follow this entry.
        if !self.node.with_state(is_leaving) {
            self.begin_shutdown(term, from).await;
        }
        let outstanding = self.node.with_state(|state| state.outstanding_of(from.worker));
        let unbegun = outstanding.into_iter().map(|(Effect::Start(it) | Effect::Stop(it, _))| it);
        let reports: Vec<Request> =
            unbegun.filter(|it| it.epoch == from.epoch).map(returned).collect();
        if reports.is_empty() || self.node.propose_as(term, &reports, DEADLINE).await.is_ok() {
            self.release(term, from).await;
        }
    }
}
