//! Keeps the knowledge about the members current during a session.

use std::time::Duration;

use futures_util::future::join_all;
use quorate_model::{Feature, FormatVersion};
use quorate_runtime::output::replicas::{FileRequest, Peer, ask};
use tokio::time::Instant;

use crate::known_servers::KnownServers;
use crate::servers::Servers as _;

/// The delay before the first check. The leader sends the members right after the handshake.
const FIRST_CHECK_AFTER: Duration = Duration::from_millis(100);

/// How often a leader that does not announce the members is asked for them.
const ASK_EVERY: Duration = Duration::from_secs(5);

/// The timeout of that question. A server waits 5 s for a handshake, which may follow it.
const ASK_MAX: Duration = Duration::from_secs(4);

/// How often the members' addresses are tried if the session does not use one of them.
const CHECK_EVERY: Duration = Duration::from_secs(60);

/// Runs beside the session at `address`, and never completes.
pub(super) async fn follow(servers: &KnownServers, address: &str, format: FormatVersion) {
    let mut checked: Option<(Vec<String>, Instant)> = None;
    loop {
        if format.has(Feature::MemberLists) {
            tokio::time::sleep(FIRST_CHECK_AFTER).await;
        } else {
            ask_for(servers, address).await;
        }
        let members = servers.doubtful_members();
        if checked.as_ref().is_none_or(|(old, at)| *old != members || at.elapsed() > CHECK_EVERY) {
            let check =
                |member: String| async move { servers.files(&member).await.err().map(|_| member) };
            let unreachable = join_all(members.iter().cloned().map(check)).await;
            servers.set_unreachable(unreachable.into_iter().flatten().collect());
            checked = Some((members, Instant::now()));
        }
        tokio::time::sleep(ASK_EVERY).await;
    }
}

/// Learns the members from a server that does not announce them.
pub(super) async fn ask_for(servers: &KnownServers, address: &str) {
    let asking = async {
        let mut connection = servers.files(address).await.ok()?;
        ask::<Vec<Peer>>(&mut connection, &FileRequest::Neighbours, ASK_MAX).await.ok()
    };
    if let Ok(Some(peers)) = tokio::time::timeout(ASK_MAX, asking).await {
        servers.learn(peers.into_iter().map(|peer| peer.address).collect());
    }
}
