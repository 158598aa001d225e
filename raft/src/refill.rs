//! History repair: fetches the finished runs that this node has lost from a peer.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;

use crate::error::{HistoryError, ProposeError};
use crate::forward::{Forwarder, Told, What};
use crate::machine;
use crate::node::Inner;
use crate::state_machine::Replica;

/// The delay between checks for missing runs, and before the next peer is tried.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Timeout for one page of history.
const PAGE_DEADLINE: Duration = Duration::from_secs(10);

/// Why the repair from one peer failed.
#[derive(Debug, thiserror::Error)]
enum RefillError {
    #[error(transparent)]
    Peer(#[from] ProposeError),
    #[error(transparent)]
    History(#[from] HistoryError),
    #[error("the peer has also lost runs")]
    HasGaps,
    #[error("a snapshot was installed during the repair")]
    Overtaken,
    #[error("unexpected response type")]
    Unexpected,
}

/// Tries the peers in turn while runs are missing. That can happen at startup, or after installing
/// a snapshot from a leader that has lost runs.
pub(crate) async fn refill_history(node: Weak<Inner>) {
    let mut with_gaps = BTreeSet::new();
    for turn in 0_usize.. {
        let Some(inner) = node.upgrade() else { return };
        if inner.replica.history.is_missing_runs().unwrap_or(false) {
            ask_next(&inner, turn, &mut with_gaps).await;
        } else {
            with_gaps.clear();
        }
        drop(inner);
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Tries the next peer whose history may be complete. The peers in `with_gaps` already sent theirs.
async fn ask_next(inner: &Inner, turn: usize, with_gaps: &mut BTreeSet<String>) {
    let mut peers = inner.peers();
    peers.retain(|peer| !with_gaps.contains(peer));
    let Some(peer) = turn.checked_rem(peers.len()).map(|at| &peers[at]) else {
        if !std::mem::take(with_gaps).is_empty() {
            let ended = step(inner, |replica| replica.history.end_refill()).await;
            tracing::error!(?ended, "every node has lost finished runs; some may be unrecoverable");
        }
        return;
    };
    match refill_from(inner, peer).await {
        Ok(()) => tracing::info!(peer, "history of finished runs repaired"),
        Err(RefillError::HasGaps) => drop(with_gaps.insert(peer.clone())),
        Err(RefillError::Overtaken) => with_gaps.clear(),
        Err(error) => tracing::warn!(peer, %error, "could not repair the history; will retry"),
    }
}

async fn refill_from(inner: &Inner, peer: &str) -> Result<(), RefillError> {
    step(inner, |replica| replica.history.begin_refill()).await?;
    // An installed snapshot reaches the history slightly before it counts as applied.
    let applied = inner.replica.history.durable()?.max(*inner.replica.applied.borrow());
    let forwarder = Forwarder::default();
    let (mut after, mut has_gaps) = (None, false);
    loop {
        let what = What::History { after, applied };
        let until = Instant::now() + PAGE_DEADLINE;
        let told = forwarder.ask(inner.credentials, peer, &what, until).await?;
        has_gaps |= matches!(told, Told::Remains(_));
        let (Told::Records(records) | Told::Remains(records)) = told else {
            return Err(RefillError::Unexpected);
        };
        let Some(last) = records.last() else { break };
        after = Some(last.id());
        step(inner, |replica| replica.history.refill(records, &replica.live_runs())).await?;
    }
    if has_gaps {
        return Err(RefillError::HasGaps);
    }
    step(inner, |replica| replica.history.end_refill()).await
}

/// Runs a step on the blocking pool: it may wait for a snapshot install, and must not delay
/// heartbeats.
async fn step(
    inner: &Inner,
    take: impl FnOnce(&Replica) -> Result<bool, HistoryError> + Send + 'static,
) -> Result<(), RefillError> {
    let replica = Arc::clone(&inner.replica);
    let taken = machine::blocking(move || take(&replica)).await;
    let goes_on = taken.map_err(|error| HistoryError(error.to_string()))??;
    if goes_on { Ok(()) } else { Err(RefillError::Overtaken) }
}

impl Inner {
    /// The addresses of all other nodes.
    pub(crate) fn peers(&self) -> Vec<String> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let nodes = metrics.membership_config.membership().nodes();
        nodes.filter(|&(&id, _)| id != self.id).map(|(_, node)| node.address.clone()).collect()
    }
}
