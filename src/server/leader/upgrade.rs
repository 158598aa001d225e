//! Raises the cluster version: to that of the previous release at once, and to the latest once every
//! member runs this release, unless an admin holds it.

use std::time::Duration;

use quorate_model::command::UpgradeCluster;
use quorate_model::{Command, FormatVersion, State};
use quorate_raft::Node;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info};

use super::{DEADLINE, RETRY_AFTER, propose};

/// The time between two polls of the members.
const POLL_EVERY: Duration = Duration::from_secs(5);

/// How long all members must have run this release. A last node that crashes right after its
/// upgrade can then still be rolled back.
const STABLE_FOR: Duration = Duration::from_secs(30);

/// Raises an older cluster to the version of the previous release, even if it is held. Nothing but
/// replay knows the rules of older versions, so no other duty may start before this returns.
pub(super) async fn raise_to_previous(node: &Node, term: u64) {
    while !node.can_serve() {
        // The log may hold the raise already.
        if node.confirm_leadership(term, DEADLINE).await.is_err() {
            tokio::time::sleep(RETRY_AFTER).await;
        } else if !node.can_serve() {
            // A new cluster starts at the version of its founders.
            let to = node.cluster_version().max(FormatVersion::PREVIOUS);
            let upgrade = Command::UpgradeCluster(UpgradeCluster { to, release_hold: false });
            propose(node, term, &[upgrade.into()]).await;
        }
    }
}

/// Runs until the cluster is at the latest version, or the term ends.
pub(super) async fn run(node: Node, term: u64, stop: CancellationToken) {
    stop.run_until_cancelled(raise_when_ready(&node, term)).await;
}

async fn raise_when_ready(node: &Node, term: u64) {
    let to = FormatVersion::LATEST;
    let is_held = || node.with_state(State::is_upgrade_held);
    let mut ready_since = None;
    while node.cluster_version() < to {
        let is_ready = !is_held() && node.member_releases().await.iter().all(|it| it.supports(to));
        ready_since = is_ready.then(|| ready_since.unwrap_or_else(Instant::now));
        // The hold may have been set while the members were polled.
        if ready_since.is_some_and(|since| since.elapsed() >= STABLE_FOR) && !is_held() {
            let upgrade = Command::UpgradeCluster(UpgradeCluster { to, release_hold: false });
            match node.propose_as(term, &[upgrade.into()], DEADLINE).await {
                Ok(_) => {
                    info!(version = %to, "all members are upgraded; raised the cluster version")
                }
                Err(error) => debug!(%error, "could not raise the cluster version"),
            }
        }
        tokio::time::sleep(POLL_EVERY).await;
    }
}
