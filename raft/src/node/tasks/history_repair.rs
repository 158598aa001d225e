//! History repair: fetches the finished runs that this node has lost from a peer.

use std::sync::{Arc, Weak};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use quorate_model::{LogIndex, State};
use tokio::time::Instant;

use crate::error::{HistoryError, ProposeError};
use crate::node::forward::{ForwardRequest, ForwardResponse, Forwarder};
use crate::node::{Inner, Node};
use crate::platform;
use crate::replica::state_machine::Replica;
use crate::store::history::{Ending, HistoryCondition, Record, RecordId, repairing};

/// The delay between checks for damage.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// The delay after a repair that left the history incomplete. It doubles up to this limit.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(4);

/// Timeout for one page of history.
const PAGE_DEADLINE: Duration = Duration::from_secs(10);

/// Why the repair from one peer failed.
#[derive(Debug, thiserror::Error)]
enum RepairError {
    #[error(transparent)]
    Peer(#[from] ProposeError),
    #[error(transparent)]
    History(#[from] HistoryError),
    #[error("unexpected response type")]
    Unexpected,
}

/// Repairs the history whenever it is damaged. After a loss, it keeps looking for a peer that has
/// become complete.
pub(crate) async fn repair_history(node: Weak<Inner>) {
    let mut pause = RETRY_PAUSE;
    for attempt in 0_usize.. {
        let Some(inner) = node.upgrade() else { return };
        let (history, began) = (&inner.replica.history, Instant::now());
        if history.is_missing_runs().unwrap_or(false)
            && let Err(error) = in_repair(&inner, repair(&inner, attempt)).await
        {
            tracing::warn!(%error, "could not repair the history; will retry");
        }
        let is_complete = history.condition() == HistoryCondition::Complete;
        pause = if is_complete { RETRY_PAUSE } else { RETRY_PAUSE_MAX.min(2 * pause) };
        drop(inner);
        // A large history that waits for a member must not be read without a break.
        tokio::time::sleep(if is_complete { pause } else { pause.max(began.elapsed()) }).await;
    }
}

impl Node {
    /// Declares the history complete without its lost records. The other nodes then copy it.
    ///
    /// # Errors
    ///
    /// Fails while a repair may still find the records.
    pub async fn accept_history_loss(&self) -> Result<(), HistoryError> {
        let inner = Arc::clone(&self.inner);
        let accept = move |replica: &Replica| match replica.history.condition() {
            HistoryCondition::Complete => Ok(()),
            HistoryCondition::Repairing => Err(repairing()),
            HistoryCondition::Lost(_) => {
                replica.history.end_repair(Ending::Accepted { keeps_dates: true })
            }
        };
        // Spawned, so that the lock outlives the blocking step even if the caller gives up.
        let accepted =
            platform::spawn(async move { in_repair(&inner, step(&inner, accept)).await });
        accepted.await.map_err(|error| HistoryError(error.to_string()))?
    }
}

/// Runs `work` as the only repair, and reports a changed condition.
async fn in_repair<E: From<HistoryError>>(
    inner: &Inner,
    work: impl Future<Output = Result<(), E>>,
) -> Result<(), E> {
    let replica = &inner.replica;
    let _turn = replica.repair_turn.lock().await;
    let before = replica.history.condition();
    if !step(inner, |replica| Ok(replica.history.begin_repair())).await? {
        return Ok(());
    }
    let result = work.await;
    let after = step(inner, |replica| {
        replica.history.abandon_repair();
        Ok(replica.history.condition())
    });
    match Some(after.await?).filter(|after| *after != before) {
        None | Some(HistoryCondition::Repairing) => return result,
        Some(HistoryCondition::Complete) => tracing::info!("history of finished runs repaired"),
        Some(HistoryCondition::Lost(loss)) => tracing::error!(
            "the history has lost {loss}; restore a backup, or run `quorate cluster accept-loss`"
        ),
    }
    // Wake the leader's loops, which postpone decisions during a repair.
    replica.applied.send_modify(|_| ());
    result
}

/// Copies from the first complete peer, or else from all peers.
async fn repair(inner: &Inner, attempt: usize) -> Result<(), RepairError> {
    let metrics = inner.raft.metrics();
    if metrics.borrow_watched().membership_config.membership().nodes().next().is_none() {
        return Ok(());
    }
    let is_lost = matches!(inner.replica.history.condition(), HistoryCondition::Lost(_));
    if !is_lost {
        // Find all damage now, because each new finding restarts the repair.
        let scrub = |replica: &Replica| {
            replica.history.scrub(&mut |_| true);
            Ok(replica.history.begin_repair())
        };
        step(inner, scrub).await?;
    }
    let (mut peers, mut failure) = (inner.peer_addresses(), None);
    let first = attempt.checked_rem(peers.len()).unwrap_or(0);
    peers.rotate_left(first);
    for peer in &peers {
        match copy_from(inner, peer, is_lost).await {
            Ok(true) => return end(inner, Ending::Copied).await,
            Ok(false) => {}
            Err(error) => failure = Some(error),
        }
    }
    if is_lost {
        return Ok(());
    }
    failure.map_or(Ok(()), Err)?;
    // The log may still restore records, and the newest audit record must have been stored.
    let audit_records = inner.replica.with_state(State::audit_count);
    if inner.replica.wait_applied(reached(inner)?, Instant::now() + PAGE_DEADLINE).await {
        end(inner, Ending::Exhausted { audit_records }).await?;
    }
    Ok(())
}

async fn end(inner: &Inner, ending: Ending) -> Result<(), RepairError> {
    Ok(step(inner, move |replica| replica.history.end_repair(ending)).await?)
}

/// The last entry that may have changed the history. An entry or an installed snapshot reaches the
/// history slightly before it counts as applied.
fn reached(inner: &Inner) -> Result<LogIndex, HistoryError> {
    let last = LogIndex(inner.replica.last().map_or(0, |last| last.index));
    Ok(inner.replica.history.durable()?.max(last))
}

/// Imports a peer's history, and returns whether it was complete.
async fn copy_from(inner: &Inner, peer: &str, only_complete: bool) -> Result<bool, RepairError> {
    let (forwarder, applied) = (Forwarder::default(), reached(inner)?);
    let (mut after, mut is_complete) = (None::<RecordId>, true);
    loop {
        let request = ForwardRequest::History { after, applied };
        let until = Instant::now() + PAGE_DEADLINE;
        let response = forwarder.call(&inner.endpoint, peer, &request, until).await?;
        is_complete &= matches!(response, ForwardResponse::Records(_));
        let (ForwardResponse::Records(records) | ForwardResponse::Remains(records)) = response
        else {
            return Err(RepairError::Unexpected);
        };
        after = records.last().map(Record::id);
        if after.is_none() || (only_complete && !is_complete) {
            return Ok(is_complete);
        }
        step(inner, move |it| it.history.repair(records, &it.live_runs(), is_complete)).await?;
    }
}

/// Runs a step on the blocking pool: it may wait for a snapshot install, and must not delay
/// heartbeats.
async fn step<T: Send + 'static>(
    inner: &Inner,
    take: impl FnOnce(&Replica) -> Result<T, HistoryError> + Send + 'static,
) -> Result<T, HistoryError> {
    let replica = Arc::clone(&inner.replica);
    let taken = platform::blocking(move || take(&replica)).await;
    taken.map_err(|error| HistoryError(error.to_string()))?
}
