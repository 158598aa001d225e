//! Keeps the peers' watermarks for this node current, so that they can detect a rollback.

use std::sync::Weak;
use std::time::Duration;

use crate::node::Inner;
use crate::transport::connection::connect;

/// The interval at which this node reports its durable log index to the other voters.
const REMIND_EVERY: Duration = Duration::from_secs(60);

/// Periodically reports this node's durable log index to the other voters, until the node is
/// dropped.
pub(crate) async fn report_watermark(node: Weak<Inner>) {
    loop {
        tokio::time::sleep(REMIND_EVERY).await;
        let Some(inner) = node.upgrade() else { return };
        for (voter, address) in inner.voters_by_progress() {
            let Inner { endpoint, peers, replica, .. } = &*inner;
            if let Err(reason) = connect(endpoint, peers, replica, voter, &address).await {
                tracing::debug!(
                    voter,
                    reason,
                    "could not report this node's durable index to a voter"
                );
            }
        }
    }
}
