//! Keeps the knowledge about the members current during a session.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::Instant;

use crate::known_servers::KnownServers;
use crate::servers::Servers as _;

/// The delay before the first check. The leader sends the members right after the handshake.
const FIRST_CHECK_AFTER: Duration = Duration::from_millis(100);

/// How often to look for a change of the members.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// How often the members' addresses are tried if the session does not use one of them.
const CHECK_EVERY: Duration = Duration::from_secs(60);

/// Runs beside a session, and never completes.
pub(super) async fn follow(servers: &KnownServers) {
    let mut checked: Option<(Vec<String>, Instant)> = None;
    loop {
        tokio::time::sleep(FIRST_CHECK_AFTER).await;
        let members = servers.doubtful_members();
        if checked.as_ref().is_none_or(|(old, at)| *old != members || at.elapsed() > CHECK_EVERY) {
            let check =
                |member: String| async move { servers.files(&member).await.err().map(|_| member) };
            let unreachable = join_all(members.iter().cloned().map(check)).await;
            servers.set_unreachable(unreachable.into_iter().flatten().collect());
            checked = Some((members, Instant::now()));
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}
