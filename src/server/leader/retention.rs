//! Prunes finished runs from the history according to the retention policy, and collects the
//! bundles that nothing uses any more.

use std::time::Duration;

use quorate_model::command::PruneHistory;
use quorate_model::plan::{PRUNE_MAX, Retention, prunable, unused_bundles};
use quorate_model::{Command, RunId, State};
use quorate_raft::{Node, platform};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::DEADLINE;

/// The interval between checks. The history grows far too slowly to fill a disk in that time.
const CHECK_EVERY: Duration = Duration::from_secs(60);

/// Prunes the history periodically until the term ends.
pub(super) async fn run(node: Node, term: u64, stop: CancellationToken) {
    let policy = Retention::default();
    let mut wait = CHECK_EVERY;
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(wait) => {}
        }
        collect_bundles(&node, term, policy).await;
        let runs = find_prunable(&node, policy).await;
        // A full batch means that more runs may remain, so continue immediately.
        wait = if runs.len() >= PRUNE_MAX { Duration::ZERO } else { CHECK_EVERY };
        if runs.is_empty() {
            continue;
        }
        info!(runs = runs.len(), "pruning the history");
        let request = Command::PruneHistory(PruneHistory { runs }).into();
        if let Err(error) = node.propose_as(term, &[request], DEADLINE).await {
            debug!(%error, "could not prune the history");
            wait = CHECK_EVERY;
        }
    }
}

/// Removes unused bundles from the state. Each node deletes their files later.
async fn collect_bundles(node: &Node, term: u64, policy: Retention) {
    let kept = policy.keep_age.max(policy.few_age);
    // The state's own clock stands still while the cluster is idle.
    let now = node.log_time();
    let Some(unused) = node.with_state(|state| unused_bundles(state, now, kept)) else { return };
    info!(bundles = unused.ids.len(), "collecting unused bundles");
    let request = Command::DeleteBundles(unused).into();
    if let Err(error) = node.propose_as(term, &[request], DEADLINE).await {
        debug!(%error, "could not collect unused bundles");
    }
}

async fn find_prunable(node: &Node, policy: Retention) -> Vec<RunId> {
    let node = node.clone();
    let search = platform::blocking(move || {
        let finished = node.history().finished()?;
        let runs = prunable(&finished, policy, node.with_state(State::now));
        // Limit the batch, because applying a deletion delays the entries after it.
        node.history().with_descendants(&runs, PRUNE_MAX)
    });
    match search.await {
        Ok(Ok(runs)) => runs,
        Ok(Err(error)) => {
            warn!(%error, "could not read the history to apply retention");
            Vec::new()
        }
        Err(_) => Vec::new(),
    }
}
