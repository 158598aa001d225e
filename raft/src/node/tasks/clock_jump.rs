//! Compares this node's wall clock with those of the other voters, to find a wrong clock.

use std::sync::Weak;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::Instant;

use crate::node::Inner;
use crate::node::forward::{ForwardRequest, ForwardResponse, Forwarder};
use crate::replica::wall_clock::ClockReading;

/// The interval between comparisons with peers, and the initial interval, which doubles until
/// enough peers have responded.
const COMPARE_EVERY: Duration = Duration::from_secs(60);
const COMPARE_FIRST: Duration = Duration::from_secs(1);

/// Timeout for a peer's clock reading.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);

/// Periodically compares this node's clock with those of the other voters. Nothing else detects a
/// clock that was already wrong at startup.
pub(crate) async fn watch_clock(node: Weak<Inner>) {
    let mut wait = COMPARE_FIRST;
    loop {
        let Some(inner) = node.upgrade() else { return };
        let has_majority = inner.compare_clocks().await;
        drop(inner);
        tokio::time::sleep(wait).await;
        wait = if has_majority { COMPARE_EVERY } else { (2 * wait).min(COMPARE_EVERY) };
    }
}

impl Inner {
    /// Compares this node's clock with those of the other voters, taking at most half a second.
    /// Returns whether enough of them responded.
    pub(crate) async fn compare_clocks(&self) -> bool {
        let voters = self.voters_by_progress();
        let requests = voters.iter().map(|(_, address)| self.fetch_clock(address));
        let readings: Vec<ClockReading> = join_all(requests).await.into_iter().flatten().collect();
        self.replica.clock.compare(&readings, voters.len() + 1);
        readings.len() > voters.len().div_ceil(2)
    }

    async fn fetch_clock(&self, address: &str) -> Option<ClockReading> {
        let until = Instant::now() + REQUEST_TIMEOUT;
        let response =
            Forwarder::default().call(&self.endpoint, address, &ForwardRequest::Clock, until).await;
        if let Ok(ForwardResponse::Clock(reading)) = response { Some(reading) } else { None }
    }
}
