//! Prunes finished runs from the history according to the retention policy, and collects the
//! bundles that nothing uses any more.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_model::command::{ExpireRuns, SetRetention};
use quorate_model::plan::{Dependents, Headroom, PRUNE_MAX, Retention, Surplus, unused_bundles};
use quorate_model::workflow::RetentionSettings;
use quorate_model::{Command, DurationMs, Name, RunId, UnixMs};
use quorate_raft::{HistoryError, Node, platform};
use tracing::{debug, info, warn};

use super::DEADLINE;
use crate::retention::{Limits, Retainer, describe};

/// How long one scan of the history supplies batches. Well below the 10 s for which a finished run
/// stays live, so that a retry that starts after the scan still protects the runs that it reuses.
const SCAN_REUSED_MAX: DurationMs = DurationMs(3_000);

/// A workflow is scanned at least this often, because a repair can add runs that have expired.
const SKIPPED_MAX: DurationMs = DurationMs(3_600_000);

/// The knowledge that spares a search from reading the whole history.
#[derive(Debug, Default)]
struct Search {
    skipped: BTreeMap<Name, Skipped>,
    /// The scan of the previous batch, if that batch was full and was pruned.
    scan: Option<Scan>,
}

/// The conditions under which a workflow cannot have exceeded its limits since its last scan.
#[derive(Debug)]
struct Skipped {
    limits: Retention,
    until: UnixMs,
    /// A limit on the runs added to the whole history, since all of them may be this workflow's.
    added_max: u64,
}

#[derive(Debug)]
struct Scan {
    surplus: Surplus,
    /// The longest time for which the history keeps any run.
    age_max: DurationMs,
    reused_until: UnixMs,
    /// The dependents from before the scan, if a retry was live. That retry may be archived after
    /// the scan has passed its place, and is then neither in the scan nor in the state.
    earlier: Option<Dependents>,
}

/// Prunes the history periodically while this node is the leader. Never returns.
pub(crate) async fn run(retainer: &Retainer) {
    let (mut wait, mut search) = (retainer.interval(), Search::default());
    loop {
        tokio::time::sleep(wait).await;
        let leadership = retainer.node().leadership().borrow().clone();
        let has_more = leadership.leads && prune(retainer, leadership.term, &mut search).await;
        search.scan.take_if(|_| !has_more);
        wait = if has_more { Duration::ZERO } else { retainer.interval() };
    }
}

/// Prunes one batch. Returns whether it was full, so that more runs may remain.
async fn prune(retainer: &Retainer, term: u64, search: &mut Search) -> bool {
    let node = retainer.node();
    // A new leader may not have applied the latest settings and versions yet.
    if node.catch_up(DEADLINE).await.is_err() || node.history().is_missing_runs() != Ok(false) {
        return false;
    }
    let (searcher, limits, mut moved) = (node.clone(), retainer.limits(), std::mem::take(search));
    let find = move || {
        let (runs, age_max) = moved.next_batch(&searcher, limits)?;
        Ok::<_, HistoryError>(((runs.len(), pruning(&searcher, runs)?, age_max), moved))
    };
    let (count, command, age_max) = match platform::blocking(find).await {
        Ok(Ok((found, moved))) => {
            *search = moved;
            found
        }
        Ok(Err(error)) => {
            warn!(%error, "could not read the history to apply retention");
            return false;
        }
        Err(_) => return false,
    };
    let mut is_pruned = false;
    if count > 0 {
        info!(runs = count, "pruning the history");
        is_pruned = propose(node, term, command).await;
    }
    collect_bundles(node, term, age_max).await;
    forget_removed_nodes(node, term).await;
    is_pruned && count >= PRUNE_MAX
}

/// Builds the command that prunes runs. Their dates keep their state. Blocks.
fn pruning(node: &Node, runs: Vec<RunId>) -> Result<Command, HistoryError> {
    let exists = |name: &Name| node.with_state(|state| state.workflows().contains_key(name));
    Ok(Command::ExpireRuns(ExpireRuns { expiry: node.history().plan_expiry(runs, exists)? }))
}

impl Search {
    /// Returns the runs to prune, and the longest time for which the history keeps any run. Blocks.
    fn next_batch(
        &mut self,
        node: &Node,
        mut limits: Limits,
    ) -> Result<(Vec<RunId>, DurationMs), HistoryError> {
        let (history, now) = (node.history(), limits.now());
        let mut scan = match self.scan.take() {
            Some(scan) if scan.is_current(&mut limits)? => scan,
            Some(_) | None => self.scan_history(node, &mut limits)?,
        };
        let age_max = scan.age_max;
        if scan.surplus.limits().next().is_none() {
            return Ok((Vec::new(), age_max));
        }
        // This comes after the slow scan, so that it includes a retry that started meanwhile.
        let dependents = node.with_state(Dependents::of);
        let entries = |workflow: &Name| history.entries_of(workflow)?.collect();
        let unneeded =
            |of: &Dependents| of.unneeded(&scan.surplus, now, entries, |id| history.run(id));
        let mut runs = unneeded(&dependents)?;
        if let Some(earlier) = scan.earlier.as_ref().map(unneeded).transpose()? {
            runs.retain(|run| earlier.contains(run));
        }
        // Limit the batch, because applying a deletion delays the entries after it.
        let batch = history.with_descendants(&runs, PRUNE_MAX)?;
        if let Some(&last) = runs.iter().rfind(|run| batch.contains(run))
            && let Some(run) = history.run(last)?
        {
            scan.surplus.skip_through(run.created.at, last);
        }
        self.scan = Some(scan);
        Ok((batch, age_max))
    }

    /// Streams the index of each workflow that may have exceeded its limits.
    fn scan_history(&mut self, node: &Node, limits: &mut Limits) -> Result<Scan, HistoryError> {
        let (history, now) = (node.history(), limits.now());
        let earlier = node.with_state(|state| {
            state.runs().values().any(|run| run.may_reuse_results()).then(|| Dependents::of(state))
        });
        let (surplus, age_max) = (Surplus::default(), limits.cluster().runs.few_age);
        let mut scan = Scan { surplus, age_max, reused_until: now.after(SCAN_REUSED_MAX), earlier };
        let (added, mut known) = (history.runs_added()?, std::mem::take(&mut self.skipped));
        for workflow in history.workflows()? {
            let limits = limits.load(&workflow)?.runs;
            scan.age_max = scan.age_max.max(limits.few_age);
            let mut skipped = known.remove(&workflow);
            skipped.take_if(|it| it.limits != limits || now >= it.until || added > it.added_max);
            if skipped.is_none() {
                let entries = history.entries_of(&workflow)?;
                let headroom = scan.surplus.add(&workflow, entries, limits, now)?;
                skipped = headroom.map(|Headroom { runs, until }| {
                    let until = until.min(now.after(SKIPPED_MAX));
                    Skipped { limits, until, added_max: added.saturating_add(runs as u64) }
                });
            }
            self.skipped.extend(skipped.map(|skipped| (workflow, skipped)));
        }
        Ok(scan)
    }
}

impl Scan {
    /// Whether the scan is recent, and the limits that it applied are still in force.
    fn is_current(&self, limits: &mut Limits) -> Result<bool, HistoryError> {
        for (workflow, applied) in self.surplus.limits() {
            if limits.load(workflow)?.runs != applied {
                return Ok(false);
            }
        }
        Ok(limits.now() < self.reused_until)
    }
}

/// Removes unused bundles from the state. Each node deletes their files later.
async fn collect_bundles(node: &Node, term: u64, kept: DurationMs) {
    let now = crate::retention::retention_time(node);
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

#[cfg(test)]
mod tests {
    use quorate_model::command::{AdvanceClock, StartRun, UpgradeCluster, WorkflowSource};
    use quorate_model::plan::{RerunScope, rerun};
    use quorate_model::workflow::{Action, Definition, RetentionSpec, TaskDefinition};
    use quorate_raft::{Options, Start};

    use super::*;
    use crate::retention::RetentionConfig;

    const SOON: Duration = Duration::from_secs(60);

    fn id(number: u128) -> RunId {
        RunId(uuid::Uuid::from_u128(number))
    }

    async fn commit(node: &Node, command: Command) {
        node.propose(command.into(), SOON).await.unwrap().answer.reply.unwrap();
    }

    /// Advances the log's clock until every run has moved to the history.
    async fn archive_all(node: &Node) {
        let archived = async {
            while node.with_state(|state| !state.runs().is_empty()) {
                tokio::time::sleep(Duration::from_millis(250)).await;
                commit(node, Command::AdvanceClock(AdvanceClock {})).await;
            }
        };
        tokio::time::timeout(SOON, archived).await.unwrap();
    }

    #[tokio::test]
    async fn retry_that_is_archived_after_the_scan_protects_the_run_that_it_reuses() {
        let dir = tempfile::tempdir().unwrap();
        let options = Options::new(dir.path(), "127.0.0.1:1", Start::Bootstrap);
        let node = Node::open(options).await.unwrap();
        let upgrade = UpgradeCluster { to: node.cluster_version(), release_hold: false };
        commit(&node, Command::UpgradeCluster(upgrade)).await;
        let tasks = ["a", "b"].map(|id| TaskDefinition::new(id.parse().unwrap(), Action::Noop));
        let definition = Definition { tasks: tasks.into(), ..Definition::default() };
        let source = WorkflowSource::Inline { name: "w".parse().unwrap(), definition };
        for run in [1, 2, 3].map(id) {
            commit(&node, Command::StartRun(Box::new(StartRun::new(run, source.clone())))).await;
        }
        archive_all(&node).await;
        let reused = node.history().get(id(1)).unwrap().unwrap();
        let retry = rerun(id(4), &reused, RerunScope::Only(1), &[]).unwrap();
        commit(&node, Command::StartRun(Box::new(retry))).await;

        let defaults = RetentionSpec { runs: Some(1), ..RetentionSpec::default() };
        let settings = RetentionSettings { defaults, ..RetentionSettings::default() };
        commit(&node, Command::SetRetention(SetRetention { node: node.id(), settings })).await;
        let config = RetentionConfig { settings, interval: DurationMs(1_000) };
        let retainer = Retainer::new(node.clone(), config);
        // A batch reads the clock before it scans, however long the scan then takes.
        let (limits, mut search) = (retainer.limits(), Search::default());
        search.scan = Some(search.scan_history(&node, &mut retainer.limits()).unwrap());
        archive_all(&node).await;

        assert_eq!(search.next_batch(&node, limits).unwrap().0, [id(2)]);
        node.shutdown().await;
    }
}
