//! Prunes the runs and project files of deleted namespaces in batches, and then frees their names.

use std::error::Error;
use std::time::Duration;

use quorate_model::command::{ExpireRuns, ForgetNamespace};
use quorate_model::plan::unused_bundles;
use quorate_model::{Command, DurationMs, UnixMs};
use quorate_raft::{Node, platform};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::DEADLINE;

/// The shortest time between two checks, so that a busy log does not wake this loop for each entry.
const PAUSE: Duration = Duration::from_millis(200);

/// Runs until the term ends.
pub(super) async fn run(node: Node, term: u64, stop: CancellationToken) {
    stop.run_until_cancelled(purge(&node, term)).await;
}

async fn purge(node: &Node, term: u64) {
    let mut applied = node.applied();
    loop {
        applied.borrow_and_update();
        if node.with_state(|state| state.deleted_namespaces().is_empty()) {
            tokio::time::sleep(PAUSE).await;
            let Ok(()) = applied.changed().await else { return };
        } else if let Err(error) = step(node, term).await {
            debug!(%error, "could not prune the runs of a deleted namespace");
            tokio::time::sleep(PAUSE).await;
        }
    }
}

async fn step(node: &Node, term: u64) -> Result<(), Box<dyn Error + Send + Sync>> {
    // An earlier proposal with an unknown result may have freed the name for a new namespace.
    node.catch_up(DEADLINE).await?;
    let first = |node: &Node| node.with_state(|state| state.deleted_namespaces().first().cloned());
    let Some(name) = first(node) else { return Ok(()) };
    let (reader, deleted) = (node.clone(), name.clone());
    let batch = platform::blocking(move || reader.history().plan_purge(&deleted)).await??;
    if first(node).as_ref() == Some(&name) {
        // At time zero, only the bundles of deleted namespaces are due.
        let bundles = || node.with_state(|state| unused_bundles(state, UnixMs(0), DurationMs(0)));
        let command = match batch {
            Some(expiry) => Command::ExpireRuns(ExpireRuns { expiry }),
            None => bundles()
                .map_or(Command::ForgetNamespace(ForgetNamespace { name }), Command::DeleteBundles),
        };
        node.propose_as(term, &[command.into()], DEADLINE).await?;
    }
    Ok(())
}
