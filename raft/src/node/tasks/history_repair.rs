//! History repair: fetches the finished runs that this node has lost from a peer.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::Instant;

use crate::error::{HistoryError, ProposeError};
use crate::node::Inner;
use crate::node::forward::{ForwardRequest, ForwardResponse, Forwarder};
use crate::platform;
use crate::replica::state_machine::Replica;

/// The delay between checks for missing runs, and before the next peer is tried.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Timeout for one page of history.
const PAGE_DEADLINE: Duration = Duration::from_secs(10);

/// Why the repair from one peer failed.
#[derive(Debug, thiserror::Error)]
enum RepairError {
    #[error(transparent)]
    Peer(#[from] ProposeError),
    #[error(transparent)]
    History(#[from] HistoryError),
    #[error("the peer has also lost runs")]
    HasGaps,
    #[error("a snapshot was installed during the repair")]
    Interrupted,
    #[error("unexpected response type")]
    Unexpected,
}

/// Tries the peers in turn while runs are missing. That can happen at startup, or after installing
/// a snapshot from a leader that has lost runs.
pub(crate) async fn repair_history(node: Weak<Inner>) {
    let mut with_gaps = BTreeSet::new();
    for attempt in 0_usize.. {
        let Some(inner) = node.upgrade() else { return };
        if inner.replica.history.is_missing_runs().unwrap_or(false) {
            try_next_peer(&inner, attempt, &mut with_gaps).await;
        } else {
            with_gaps.clear();
        }
        drop(inner);
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Tries the next peer whose history may be complete. The peers in `with_gaps` already sent theirs.
async fn try_next_peer(inner: &Inner, attempt: usize, with_gaps: &mut BTreeSet<String>) {
    let mut peers = inner.peer_addresses();
    peers.retain(|peer| !with_gaps.contains(peer));
    let Some(peer) = attempt.checked_rem(peers.len()).map(|at| &peers[at]) else {
        if !std::mem::take(with_gaps).is_empty() {
            let ended = step(inner, |replica| replica.history.end_repair()).await;
            tracing::error!(?ended, "every node has lost finished runs; some may be unrecoverable");
        }
        return;
    };
    match repair_from(inner, peer).await {
        Ok(()) => tracing::info!(peer, "history of finished runs repaired"),
        Err(RepairError::HasGaps) => drop(with_gaps.insert(peer.clone())),
        Err(RepairError::Interrupted) => with_gaps.clear(),
        Err(error) => tracing::warn!(peer, %error, "could not repair the history; will retry"),
    }
}

async fn repair_from(inner: &Inner, peer: &str) -> Result<(), RepairError> {
    step(inner, |replica| replica.history.begin_repair()).await?;
    // An installed snapshot reaches the history slightly before it counts as applied.
    let applied = inner.replica.history.durable()?.max(*inner.replica.applied.borrow());
    let forwarder = Forwarder::default();
    let (mut after, mut has_gaps) = (None, false);
    loop {
        let request = ForwardRequest::History { after, applied };
        let until = Instant::now() + PAGE_DEADLINE;
        let response = forwarder.call(&inner.endpoint, peer, &request, until).await?;
        has_gaps |= matches!(response, ForwardResponse::Remains(_));
        let (ForwardResponse::Records(records) | ForwardResponse::Remains(records)) = response
        else {
            return Err(RepairError::Unexpected);
        };
        let Some(last) = records.last() else { break };
        after = Some(last.id());
        step(inner, |replica| replica.history.repair(records, &replica.live_runs())).await?;
    }
    if has_gaps {
        return Err(RepairError::HasGaps);
    }
    step(inner, |replica| replica.history.end_repair()).await
}

/// Runs a step on the blocking pool: it may wait for a snapshot install, and must not delay
/// heartbeats.
async fn step(
    inner: &Inner,
    take: impl FnOnce(&Replica) -> Result<bool, HistoryError> + Send + 'static,
) -> Result<(), RepairError> {
    let replica = Arc::clone(&inner.replica);
    let taken = platform::blocking(move || take(&replica)).await;
    let is_current = taken.map_err(|error| HistoryError(error.to_string()))??;
    if is_current { Ok(()) } else { Err(RepairError::Interrupted) }
}
