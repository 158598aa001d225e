//! The run history, snapshots and log compaction.

use std::collections::BTreeMap;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::Duration;

use quorate_model::command::{
    AdvanceClock, ChildWork, PruneHistory, StartChild, StartRun, WorkflowSource,
};
use quorate_model::workflow::{Action, Definition, ForEach, TaskDefinition};
use quorate_model::{
    ArchivedRun, Attempt, Command, Json, RunEnd, RunId, RunSummary, TaskId, UnixMs,
};
use quorate_raft::{HistoryQuery, LogReadError, Node, Options, Start};

use crate::cluster::harness::{
    Cluster, SOON, cancel, has_workflow, propose, put, run_id, start_run, wait_for,
};
use crate::cluster::restore::restored;

/// With `snapshots_often`, an idle node takes a snapshot after more than this many entries.
const IDLE_ENTRIES: u64 = 10;

/// Takes a snapshot every few dozen entries. The second snapshot purges the log.
fn snapshots_often(options: &mut Options) {
    options.snapshot_after_entries = 40;
    options.wal_segment_bytes = 64 * 1024;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_that_joins_late_gets_state_and_history_by_snapshot() {
    let mut cluster = Cluster::found_with(snapshots_often).await;
    let runs = finish_runs(cluster.node(0), 10).await;
    let pruned = runs[..3].to_vec();
    let prune = Command::PruneHistory(PruneHistory { runs: pruned.clone() });
    propose(cluster.node(0), prune.into()).await;
    propose(cluster.node(0), start_run(run_id(99), "live")).await;
    purge_log(cluster.node(0)).await;
    let first = cluster.node(0).status().purged_index;
    assert!(first > 0);

    cluster.join(1).await;
    cluster.wait_for_voters(2).await;
    let index = cluster.node(0).catch_up(SOON).await.unwrap();
    cluster.assert_equal_at(index).await;
    assert!(cluster.node(1).status().snapshot_index >= first, "a snapshot was installed");
    assert_eq!(ids(cluster.node(1)), ids(cluster.node(0)));
    assert_eq!(all(cluster.node(1)), all(cluster.node(0)));
    assert_eq!(cluster.node(1).history().get(pruned[0]).unwrap(), None);
    assert_eq!(cluster.node(1).history().get(run_id(99)).unwrap(), None, "it is live");
    assert!(cluster.node(1).with_state(|state| state.runs().contains_key(&run_id(99))));

    // The installed history survives a restart.
    let before = all(cluster.node(1));
    cluster.kill(1);
    cluster.restart(1).await;
    cluster.node(1).catch_up(SOON).await.unwrap();
    assert_eq!(all(cluster.node(1)), before);

    // A cluster restored from this node's backup has the same history.
    let (successor, backup) = restored(cluster.node(1)).await;
    assert_eq!((backup.runs_finished, backup.runs_live), (7, 1));
    assert_eq!(all(successor.node(0)), before);
    assert!(successor.node(0).with_state(|state| state.runs().contains_key(&run_id(99))));
}

#[tokio::test(flavor = "multi_thread")]
async fn restart_begins_at_the_snapshot() {
    let mut cluster = Cluster::found_with(snapshots_often).await;
    purge_log(cluster.node(0)).await;
    let hash = cluster.node(0).with_state(quorate_model::State::hash);
    cluster.kill(0);
    cluster.restart(0).await;
    cluster.node(0).catch_up(SOON).await.unwrap();
    assert_eq!(cluster.node(0).with_state(quorate_model::State::hash), hash);
    assert!(cluster.node(0).status().purged_index > 0);
}

/// Entries after the last snapshot are replayed at every start, so an early snapshot helps.
#[tokio::test(flavor = "multi_thread")]
async fn idle_node_takes_snapshot_early() {
    let cluster = Cluster::found_with(|options| options.snapshot_after_entries = 400).await;
    let node = cluster.node(0);
    let mut runs = 0;
    while node.catch_up(SOON).await.unwrap().0 <= 100 {
        propose(node, start_run(run_id(runs), "etl")).await;
        runs += 1;
    }
    assert_eq!(node.status().snapshot_index, 0);
    wait_for("a snapshot", || (node.status().snapshot_index > 100).then_some(())).await;
    assert_eq!(node.status().purged_index, 0, "an early snapshot does not shorten the log");
}

#[tokio::test(flavor = "multi_thread")]
async fn corrupt_snapshot_falls_back_to_previous_one() {
    let mut cluster = Cluster::found_with(snapshots_often).await;
    purge_log(cluster.node(0)).await;
    let hash = cluster.node(0).with_state(quorate_model::State::hash);
    cluster.stop(0).await;
    let folder = cluster.path(0).join("snapshots");
    // A stop can interrupt a snapshot, and leave its empty temporary file.
    let finished = || {
        let mut all = files(&folder);
        all.retain(|file| file.extension().is_some_and(|it| it == "snapshot"));
        all
    };
    let mut snapshots = finished();
    snapshots.sort();
    assert!(snapshots.len() >= 2, "{snapshots:?}");
    damage(snapshots.last().unwrap());

    cluster.restart(0).await;
    cluster.node(0).catch_up(SOON).await.unwrap();
    assert_eq!(cluster.node(0).with_state(quorate_model::State::hash), hash);

    cluster.stop(0).await;
    finished().iter().for_each(|file| damage(file));
    let refused = cluster.refusal(0, Start::Resume).await;
    assert!(refused.contains("no snapshot in"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_history_is_repaired_from_peer() {
    assert_refilled(|history| std::fs::remove_dir_all(history).unwrap()).await;
}

/// Flips bits throughout the files. Repair must work however the store reacts to that.
#[tokio::test(flavor = "multi_thread")]
async fn corrupt_history_is_repaired_from_peer() {
    assert_refilled(|history| {
        damage(&history.join("journal"));
        let parts = ["recent", "segments"].map(|part| files(&history.join(part)));
        for file in parts.iter().flatten().filter(|file| file.is_file()) {
            let mut bytes = std::fs::read(file).unwrap();
            bytes.iter_mut().step_by(512).for_each(|byte| *byte ^= 1);
            std::fs::write(file, bytes).unwrap();
        }
    })
    .await;
}

/// Damages the history of one of two nodes. Asserts that the node recovers its history.
async fn assert_refilled(corrupt: impl FnOnce(&Path)) {
    let mut cluster = Cluster::found_with(snapshots_often).await;
    cluster.join(1).await;
    cluster.wait_for_voters(2).await;
    let runs = finish_runs(cluster.node(0), 5).await;
    purge_log(cluster.node(0)).await;
    cluster.node(1).catch_up(SOON).await.unwrap();
    let before = all(cluster.node(1));
    assert_eq!(before.len(), runs.len());

    cluster.stop(1).await;
    corrupt(&cluster.path(1).join("history"));
    cluster.restart(1).await;
    let is_refilled = || (all(cluster.node(1)) == before).then_some(());
    wait_for("history", is_refilled).await;
}

/// A peer that has lost runs itself must not count as a complete source.
#[tokio::test(flavor = "multi_thread")]
async fn two_nodes_repair_lost_history_from_the_third() {
    let mut cluster = Cluster::of_three_with(snapshots_often).await;
    finish_runs(cluster.node(0), 5).await;
    for node in cluster.nodes() {
        purge_log(node).await;
    }
    let index = cluster.node(0).catch_up(SOON).await.unwrap();
    cluster.assert_equal_at(index).await;
    let before = all(cluster.node(2));
    assert_eq!(before.len(), 5);

    for number in [0, 1] {
        cluster.kill(number);
        std::fs::remove_dir_all(cluster.path(number).join("history")).unwrap();
    }
    for number in [0, 1] {
        cluster.restart(number).await;
    }
    for number in [0, 1] {
        wait_for("history", || (all(cluster.node(number)) == before).then_some(())).await;
    }
}

/// The leader also cannot wait for its own repair, because it may need the snapshot's receiver for
/// a quorum.
#[tokio::test(flavor = "multi_thread")]
async fn leader_with_lost_history_does_not_spread_the_loss() {
    let mut cluster = Cluster::of_three_with(snapshots_often).await;
    let (emptied, behind, intact) = (0, 1, 2);
    finish_runs(cluster.node(emptied), 3).await;
    wait_for("the first runs", || (all(cluster.node(behind)).len() == 3).then_some(())).await;
    cluster.stop(behind).await;
    finish_runs(cluster.node(emptied), 2).await;
    let last = cluster.node(emptied).catch_up(SOON).await.unwrap();
    while cluster.node(emptied).status().purged_index < last.0 {
        purge_log(cluster.node(emptied)).await;
    }
    let before = all(cluster.node(emptied));
    cluster.kill(intact);
    cluster.kill(emptied);
    std::fs::remove_dir_all(cluster.path(emptied).join("history")).unwrap();

    cluster.restart(emptied).await;
    cluster.restart(behind).await;
    cluster.node(behind).catch_up(SOON).await.unwrap();
    let held = |number| cluster.node(number).history().finished().unwrap().len();
    assert_eq!(held(behind), 3, "the follower keeps its runs");
    wait_for("partial repair", || (held(emptied) == 3).then_some(())).await;
    assert!(cluster.node(emptied).history().get(run_id(4)).is_err(), "no run is denied");
    let backup = cluster.node(emptied).backup(None, SOON).await;
    assert!(
        matches!(backup, Err(LogReadError::Refilling)),
        "backups are refused during repair: {backup:?}"
    );
    cluster.restart(intact).await;
    wait_for("full repair", || cluster.nodes().all(|node| all(node) == before).then_some(())).await;
}

/// Otherwise it would resend the snapshot forever, and no node that needs one could catch up.
#[tokio::test(flavor = "multi_thread")]
async fn leader_stops_when_sending_corrupt_snapshot() {
    let mut cluster = Cluster::of_three_with(|options| {
        snapshots_often(options);
        // The same node must lead until it stops, also on a slow disk.
        options.timing.election_min = Duration::from_secs(2);
        options.timing.election_max = Duration::from_secs(4);
    })
    .await;
    let leader = cluster.leader().await;
    let lagging = (leader + 1) % 3;
    cluster.stop(lagging).await;
    purge_log(cluster.node(leader)).await;
    snapshot_everything(cluster.node(leader)).await;
    for file in files(&cluster.path(leader).join("snapshots")) {
        // The leader may just be deleting its oldest snapshot.
        assert!(try_damage(&file).is_ok() || !file.exists());
    }
    // The leader reads ahead before it connects. The peer stays down, or it could receive what was
    // read before the damage.
    let reason = tokio::time::timeout(SOON, cluster.node(leader).stopped()).await.unwrap();
    assert!(reason.contains("reading a snapshot failed"), "{reason}");
    // The third node has its own snapshot to send.
    cluster.restart(lagging).await;
    cluster.node(lagging).catch_up(SOON).await.unwrap();
    // The old leader's in-memory state was valid and is not lost.
    cluster.kill(leader);
    cluster.restart(leader).await;
    let index = cluster.node(leader).catch_up(SOON).await.unwrap();
    cluster.assert_equal_at(index).await;
}

/// Writes entries until a snapshot covers the whole log, so that no further one is due.
async fn snapshot_everything(node: &Node) {
    for number in 0.. {
        let last = node.catch_up(SOON).await.unwrap().0;
        let newest = || Some(node.status().snapshot_index).filter(|at| at + IDLE_ENTRIES >= last);
        if wait_for("a snapshot", newest).await == last {
            break;
        }
        propose(node, put(&format!("last{number}"))).await;
    }
}

/// Otherwise the leader would resend it forever, with no sign of why the node lags.
#[tokio::test(flavor = "multi_thread")]
async fn node_stops_when_it_cannot_write_received_snapshot() {
    let mut cluster = Cluster::of_three_with(snapshots_often).await;
    cluster.stop(2).await;
    for number in [0, 1] {
        purge_log(cluster.node(number)).await;
    }
    for number in [0, 1] {
        cluster.kill(number);
    }
    cluster.restart(2).await;
    std::fs::rename(cluster.path(2).join("snapshots"), cluster.path(2).join("away")).unwrap();
    for number in [0, 1] {
        cluster.restart(number).await;
    }
    let reason = tokio::time::timeout(SOON, cluster.node(2).stopped()).await.unwrap();
    assert!(reason.contains("writing a received snapshot failed"), "{reason}");
}

#[tokio::test(flavor = "multi_thread")]
async fn history_filters_by_workflow_and_result_and_paginates() {
    let cluster = Cluster::found().await;
    let node = cluster.node(0);
    let (parent, child) = (run_id(500), run_id(501));
    run_for_items(node, parent, child).await;
    let runs = finish_runs(node, 9).await;
    let list = |query: HistoryQuery| -> Vec<RunId> {
        node.history().list(&query).unwrap().iter().map(|retired| retired.id).collect()
    };

    // An awaited child run is listed only on request, and is pruned with its parent.
    let of_one =
        HistoryQuery { workflows: vec!["around".into()], limit: 100, ..HistoryQuery::default() };
    assert_eq!(list(of_one.clone()), [parent]);
    assert_eq!(list(HistoryQuery { children: true, ..of_one }), [child, parent]);
    assert_eq!(
        list(HistoryQuery { children: true, limit: 100, ..HistoryQuery::default() }).len(),
        11
    );
    let finished = node.history().finished().unwrap();
    assert!(finished.iter().all(|finished| finished.run != child));
    let with_descendants = |max| node.history().with_descendants(&[parent, runs[0]], max).unwrap();
    assert_eq!(with_descendants(1), [child]);
    assert_eq!(with_descendants(2), [child, parent]);
    assert_eq!(with_descendants(9), [child, parent, runs[0]]);
    propose(node, Command::PruneHistory(PruneHistory { runs: vec![parent] }).into()).await;
    assert_eq!(node.history().get(child).unwrap(), None);
    let newest: Vec<RunId> = runs.iter().rev().copied().collect();
    assert_eq!(list(HistoryQuery { limit: 100, ..HistoryQuery::default() }), newest);

    let run_summaries = |since| {
        let found = node.history().run_summaries("w0", since).unwrap();
        found.iter().map(|course| (course.run, course.end)).collect::<BTreeMap<_, _>>()
    };
    let of_w0 = runs.iter().step_by(3).map(|&run| (run, RunEnd::Cancelled)).collect();
    assert_eq!(run_summaries(UnixMs(0)), of_w0);
    assert_eq!(run_summaries(UnixMs(u64::MAX)), BTreeMap::new());

    let mut paged = Vec::new();
    let mut before = None;
    loop {
        let query = HistoryQuery { before, limit: 4, ..HistoryQuery::default() };
        let page = node.history().list(&query).unwrap();
        let Some(last) = page.last() else { break };
        before = Some((last.run.created.at, last.id));
        paged.extend(page.iter().map(|retired| retired.id));
    }
    assert_eq!(paged, newest);
    assert_indexes_match_runs(node, 9);

    // The runs alternate among three workflows.
    let workflows = vec!["w0".to_owned(), "w2".to_owned(), "none".to_owned()];
    let of_two: Vec<RunId> = newest.iter().copied().filter(|id| id.0.as_u128() % 3 != 1).collect();
    let query = |ends| HistoryQuery {
        workflows: workflows.clone(),
        ends,
        limit: 100,
        ..HistoryQuery::default()
    };
    assert_eq!(list(query(vec![])), of_two);
    let matching = |patterns: &[&str]| {
        let workflows = patterns.iter().map(ToString::to_string).collect();
        list(HistoryQuery { workflows, ..query(vec![]) })
    };
    assert_eq!(matching(&["w*", "w1"]), newest);
    assert_eq!(matching(&["w0*", "w2"]), of_two);
    assert_eq!(matching(&["v*", "x*"]), []);
    assert_eq!(list(query(vec![RunEnd::Cancelled])), of_two);
    assert_eq!(list(query(vec![RunEnd::Succeeded, RunEnd::Failed])), []);
    assert_eq!(list(HistoryQuery { workflows: vec![], ..query(vec![RunEnd::Cancelled]) }), newest);
}

/// Asserts that the reads that use only an index agree with the others.
fn assert_indexes_match_runs(node: &Node, runs: usize) {
    for workflows in [vec![], vec!["w1".to_owned(), "w2*".to_owned()]] {
        let before = Some((UnixMs(u64::MAX), run_id(0)));
        let query = HistoryQuery { before, workflows, limit: 5, ..HistoryQuery::default() };
        let listed = node.history().list(&query).unwrap();
        let expected: Vec<_> =
            listed.iter().flat_map(|it| RunSummary::of(it.id, &it.run)).collect();
        assert_eq!((expected.len(), node.history().summaries(&query).unwrap()), (5, expected));
    }
    let workflows = node.history().workflows().unwrap();
    let streamed = workflows.iter().flat_map(|name| node.history().entries_of(name).unwrap());
    let streamed: Vec<_> = streamed.map(Result::unwrap).collect();
    assert_eq!((streamed.len(), streamed), (runs, node.history().entries().unwrap()));
}

/// Completes a run with a `for_each` task over two items, and its child run.
async fn run_for_items(node: &Node, parent: RunId, child: RunId) {
    let (items, name) = (vec![Json::new(&1.into()); 2], "item".parse().unwrap());
    let for_each = ForEach { items: Json::list(&items), name, parallel: None, fail_fast: false };
    let task = TaskDefinition::new("a".parse().unwrap(), Action::Noop);
    let task = TaskDefinition { for_each: Some(for_each), ..task };
    let definition = Definition { tasks: vec![task], ..Definition::default() };
    let source = WorkflowSource::Inline { name: "around".parse().unwrap(), definition };
    propose(node, Command::StartRun(Box::new(StartRun::new(parent, source))).into()).await;
    let (task, attempt, work) = (TaskId::new(parent, 0), Attempt(1), ChildWork::Items(items));
    let start = StartChild { task, attempt, run: child, work };
    propose(node, Command::StartChild(start).into()).await;
}

/// Starts and cancels runs, and waits until they are archived.
async fn finish_runs(node: &Node, count: u128) -> Vec<RunId> {
    let before = all(node).len() as u128;
    let runs: Vec<RunId> = (before..before + count).map(run_id).collect();
    for &run in &runs {
        propose(node, start_run(run, &format!("w{}", run.0.as_u128() % 3))).await;
        propose(node, cancel(run)).await;
    }
    let deadline = tokio::time::Instant::now() + SOON;
    loop {
        // A finished run stays live for ten seconds.
        propose(node, Command::AdvanceClock(AdvanceClock {}).into()).await;
        if node.with_state(|state| state.runs().is_empty()) {
            return runs;
        }
        assert!(tokio::time::Instant::now() < deadline, "runs were not archived");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// Proposes until a snapshot lets the log be purged further.
async fn purge_log(node: &Node) {
    let purged = node.status().purged_index;
    for number in 0..2_000 {
        let name = format!("filler{number}");
        propose(node, put(&name)).await;
        assert!(has_workflow(node, &name));
        if node.status().purged_index > purged {
            return;
        }
    }
    wait_for("a shorter log", || (node.status().purged_index > purged).then_some(())).await;
}

fn all(node: &Node) -> Vec<ArchivedRun> {
    let query = HistoryQuery { limit: 1_000, ..HistoryQuery::default() };
    node.history().list(&query).unwrap_or_default()
}

fn ids(node: &Node) -> Vec<RunId> {
    all(node).iter().map(|retired| retired.id).collect()
}

fn files(dir: &Path) -> Vec<std::path::PathBuf> {
    std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect()
}

/// Changes a byte in the middle.
fn damage(file: &Path) {
    try_damage(file).unwrap();
}

fn try_damage(path: &Path) -> std::io::Result<()> {
    let file = std::fs::File::options().read(true).write(true).open(path)?;
    let (middle, mut byte) = (file.metadata()?.len() / 2, [0]);
    file.read_exact_at(&mut byte, middle)?;
    file.write_all_at(&[byte[0].wrapping_add(1)], middle)
}
