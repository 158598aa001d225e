//! Makes the first leader after a start of all servers hear the workers before it starts a task.
//!
//! No peer has stayed up that would notice a restore or a rollback. Only the workers know what still
//! runs, and what has run.

use std::sync::Arc;
use std::time::Duration;

use quorate_model::{State, WorkerId};
use tokio_util::sync::CancellationToken;

use super::Sessions;

/// The default lease with its margins. A longer lease must not prolong the start of a server.
const ROLL_CALL_MAX: Duration = Duration::from_millis(12_100);

impl Sessions {
    pub(super) fn begin_roll_call(&self) {
        let live = |state: &State| {
            let live = state.workers().iter().filter(|(_, worker)| worker.is_live());
            live.map(|(&id, _)| id).collect()
        };
        if !self.node.has_followed() {
            let live = self.node.with_state(live);
            self.open().awaited = live;
        }
    }

    /// Stops waiting for a worker that has connected or lost its lease.
    pub(super) fn account_for(&self, worker: WorkerId) {
        self.open().awaited.remove(&worker);
        self.arrivals.send_modify(|count| *count += 1);
    }

    pub(in crate::leader) async fn limit_roll_call(self: Arc<Self>, stop: CancellationToken) {
        if stop.run_until_cancelled(tokio::time::sleep(ROLL_CALL_MAX)).await.is_some() {
            let missing = self.open().awaited.clone();
            missing.into_iter().for_each(|worker| self.account_for(worker));
        }
    }
}
