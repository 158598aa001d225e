//! Runs openraft's timers only when they can fire, so that an idle node sleeps.
//!
//! openraft checks its heartbeat and election timers on a tick, five times per heartbeat interval.
//! This task turns the tick off on a leader, and sends the heartbeats itself. It also turns it off
//! on a follower whose lease is too young for an election. Timers affect only liveness, and any
//! other node keeps the tick.

use std::sync::Weak;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;

use crate::node::Inner;
use crate::node::leadership::Leadership;
use crate::options::Timing;

/// Controls the tick until the node is dropped.
pub(crate) async fn drive_timers(node: Weak<Inner>, timing: Timing) {
    let Some(mut leadership) = node.upgrade().map(|inner| inner.leadership.subscribe()) else {
        return;
    };
    let mut is_ticking = true;
    loop {
        let Some(inner) = node.upgrade() else { return };
        let Leadership { leads, leader, .. } = leadership.borrow_and_update().clone();
        let follows = leader.is_some_and(|(id, _)| id != inner.id);
        let quiet_for = if leads {
            // If the core is gone, the node stops anyway.
            let _ = inner.raft.trigger().heartbeat().await;
            Some(heartbeat_period(&inner, timing))
        } else {
            let left = inner.contact.age().map(|age| timing.lease().saturating_sub(age));
            left.filter(|left| follows && !left.is_zero())
        };
        if is_ticking != quiet_for.is_none() {
            is_ticking = quiet_for.is_none();
            inner.raft.runtime_config().tick(is_ticking);
        }
        drop(inner);
        tokio::select! {
            biased;
            changed = leadership.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(quiet_for.unwrap_or_else(|| timing.lease())) => {}
        }
    }
}

/// The time between openraft's own heartbeats, which it rounds up to the next tick. A node without
/// peers only has to notice a new one before that can start an election.
fn heartbeat_period(inner: &Inner, timing: Timing) -> Duration {
    let metrics = inner.raft.server_metrics();
    let has_peers = metrics.borrow_watched().membership_config.nodes().count() > 1;
    if has_peers { timing.heartbeat * 6 / 5 } else { timing.lease() }
}
