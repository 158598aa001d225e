//! Prunes finished runs from the history according to the retention policy, and collects the
//! bundles that nothing uses any more.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_model::command::{PruneHistory, SetRetention};
use quorate_model::plan::{Dependents, PRUNE_MAX, unused_bundles};
use quorate_model::workflow::RetentionSettings;
use quorate_model::{Command, DurationMs, RunId};
use quorate_raft::{HistoryError, Node, platform};
use tracing::{debug, info, warn};

use super::DEADLINE;
use crate::server::retention::{Limits, Retainer, describe};

/// Prunes the history periodically while this node is the leader. Never returns.
pub(crate) async fn run(retainer: &Retainer) {
    let mut wait = retainer.interval();
    loop {
        tokio::time::sleep(wait).await;
        let leadership = retainer.node().leadership().borrow().clone();
        let has_more = leadership.leads && prune(retainer, leadership.term).await;
        wait = if has_more { Duration::ZERO } else { retainer.interval() };
    }
}

/// Prunes one batch. Returns whether it was full, so that more runs may remain.
async fn prune(retainer: &Retainer, term: u64) -> bool {
    let node = retainer.node();
    // A new leader may not have applied the latest settings and versions yet.
    if node.catch_up(DEADLINE).await.is_err() {
        return false;
    }
    let (searcher, limits) = (node.clone(), retainer.limits());
    let (runs, age_max) = match platform::blocking(move || find_prunable(&searcher, limits)).await {
        Ok(Ok(found)) => found,
        Ok(Err(error)) => {
            warn!(%error, "could not read the history to apply retention");
            return false;
        }
        Err(_) => return false,
    };
    let count = runs.len();
    let mut is_pruned = false;
    if count > 0 {
        info!(runs = count, "pruning the history");
        is_pruned = propose(node, term, Command::PruneHistory(PruneHistory { runs })).await;
    }
    collect_bundles(node, term, age_max).await;
    forget_removed_nodes(node, term).await;
    is_pruned && count >= PRUNE_MAX
}

/// Returns the runs to prune, and the longest time for which the history keeps any run. Blocks.
fn find_prunable(
    node: &Node,
    mut limits: Limits,
) -> Result<(Vec<RunId>, DurationMs), HistoryError> {
    let history = node.history();
    let entries = history.entries()?;
    let mut age_max = limits.cluster().runs.few_age;
    for workflow in entries.iter().map(|entry| &entry.workflow).collect::<BTreeSet<_>>() {
        age_max = age_max.max(limits.load(workflow)?.runs.few_age);
    }
    // This comes after the slow scan, so that it includes a retry that started meanwhile.
    let dependents = node.with_state(Dependents::of);
    let now = limits.now();
    let runs =
        dependents.prunable(&entries, |it| limits.get(it).runs, now, |id| history.run(id))?;
    // Limit the batch, because applying a deletion delays the entries after it.
    Ok((history.with_descendants(&runs, PRUNE_MAX)?, age_max))
}

/// Removes unused bundles from the state. Each node deletes their files later.
async fn collect_bundles(node: &Node, term: u64, kept: DurationMs) {
    // The state's own clock stands still while the cluster is idle.
    let now = node.log_time();
    let Some(unused) = node.with_state(|state| unused_bundles(state, now, kept)) else { return };
    info!(bundles = unused.ids.len(), "collecting unused bundles");
    propose(node, term, Command::DeleteBundles(unused)).await;
}

/// Removes the recorded settings of nodes that are no longer members.
async fn forget_removed_nodes(node: &Node, term: u64) {
    let mut recorded = node.with_state(|state| state.retention().clone());
    for member in node.status().members {
        recorded.remove(&member.id);
    }
    for (id, settings) in recorded {
        let settings = describe(settings);
        warn!(node = id, settings, "the retention settings of a former member no longer apply");
        let forget = SetRetention { node: id, settings: RetentionSettings::default() };
        propose(node, term, Command::SetRetention(forget)).await;
    }
}

async fn propose(node: &Node, term: u64, command: Command) -> bool {
    let proposed = node.propose_as(term, &[command.into()], DEADLINE).await;
    proposed.inspect_err(|error| debug!(%error, "could not apply retention")).is_ok()
}
