//! Tells a worker the addresses of the members, so that it can find the next leader.

use std::time::Duration;

use quorate_raft::Node;
use quorate_runtime::protocol::messages::ToWorker;

use super::WorkerLink;

/// How often a session looks for a change of the members.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Sends the members at once, ahead of any task. The returned future sends each change, and never
/// completes.
pub(super) fn announce(node: &Node, link: &WorkerLink) -> impl Future<Output = ()> + use<> {
    let (node, outgoing) = (node.clone(), link.outgoing.clone());
    let mut told = Vec::new();
    let mut tell = move || {
        let members: Vec<_> = node.status().members.into_iter().map(|it| it.address).collect();
        if members != told && outgoing.try_send(ToWorker::Members(members.clone())).is_ok() {
            told = members;
        }
    };
    tell();
    async move {
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            tell();
        }
    }
}
