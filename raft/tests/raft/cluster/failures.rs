//! Node crashes, restarts and storage failures.

use std::io;
use std::path::Path;
use std::time::Duration;

use quorate_model::LogIndex;
use quorate_raft::{Node, ProposeError, StorageState};
use tokio::time::Instant;

use crate::cluster::harness::{
    Cluster, SOON, has_workflow, propose, propose_surely, put, put_keyed, wait_for,
};

#[tokio::test(flavor = "multi_thread")]
async fn leader_transfers_leadership_before_shutdown() {
    let mut cluster = Cluster::of_three().await;
    let leader = cluster.leader().await;
    propose(cluster.node(leader), put("before")).await;
    let term = cluster.node(leader).leadership().borrow().term;
    cluster.stop(leader).await;
    let successor = cluster.leader().await;
    let elections = cluster.node(successor).leadership().borrow().term - term;
    // A transfer takes one election. The bound allows for repeats on a busy machine.
    assert!((1..=6).contains(&elections), "the transfer took {elections} elections");

    let other = (leader + 1) % 3;
    propose(cluster.node(other), put("after")).await;
    cluster.restart(leader).await;
    cluster.node(leader).catch_up(SOON).await.unwrap();
    assert!(has_workflow(cluster.node(leader), "after"));
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_crash_loses_no_acknowledged_write() {
    let mut cluster = Cluster::of_three().await;
    for round in 0..5_usize {
        let leader = cluster.leader().await;
        let survivor = cluster.node((leader + 1) % 3).clone();
        let load = tokio::spawn(put_until_refused(cluster.node(leader).clone(), round));
        let enough = || has_workflow(&survivor, &format!("r{round}-20")).then_some(());
        wait_for("load", enough).await;
        cluster.kill(leader);
        let acknowledged = load.await.unwrap();

        propose_surely(&survivor, put_keyed("after", &format!("after{round}"))).await;
        for number in 0..acknowledged {
            assert!(has_workflow(&survivor, &format!("r{round}-{number}")), "{number} is lost");
        }
        cluster.restart(leader).await;
        let index = cluster.node(leader).catch_up(SOON).await.unwrap();
        cluster.assert_equal_at(index).await;
    }
}

/// Stores workflows until one is refused, and returns how many were acknowledged.
async fn put_until_refused(node: Node, round: usize) -> u32 {
    for number in 0.. {
        if node.propose(put(&format!("r{round}-{number}")), Duration::from_secs(1)).await.is_err() {
            return number;
        }
    }
    u32::MAX
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_without_quorum_acknowledges_nothing() {
    let mut cluster = Cluster::of_three().await;
    let leader = cluster.leader().await;
    let term = cluster.node(leader).leadership().borrow().term;
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    others.into_iter().for_each(|other| cluster.kill(other));

    let node = cluster.node(leader).clone();
    let deadline = Duration::from_millis(800);
    let keyed = node.propose(put_keyed("keyed", "k"), deadline);
    let both = async { tokio::join!(node.propose(put("bare"), deadline), keyed) };
    // `timeout` polls the proposals before its own timer, so a stalled machine cannot fail this.
    let (bare, keyed) =
        tokio::time::timeout(2 * deadline, both).await.expect("proposals end at their deadline");
    for outcome in [bare, keyed] {
        let is_refused =
            matches!(outcome, Err(ProposeError::Unknown | ProposeError::NoLeader { .. }));
        assert!(is_refused, "{outcome:?}");
    }
    let read = node.catch_up(deadline).await;
    assert!(matches!(read, Err(ProposeError::NoLeader { .. })), "{read:?}");
    let confirmed = node.confirm_leadership(term, deadline).await;
    assert!(matches!(confirmed, Err(ProposeError::NoLeader { .. })), "{confirmed:?}");
    assert!(!has_workflow(&node, "bare") && !has_workflow(&node, "keyed"));
    wait_for("the loss to be noticed", || (!node.status().quorate).then_some(())).await;

    for other in others {
        cluster.restart(other).await;
    }
    let committed = propose_surely(&node, put_keyed("keyed", "k")).await;
    cluster.assert_equal_at(committed.index).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn returning_follower_does_not_trigger_election() {
    let mut cluster = Cluster::of_three().await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    cluster.kill(follower);
    let mut last = LogIndex(0);
    for number in 0..100 {
        last = propose(cluster.node(leader), put(&format!("w{number}"))).await.index;
    }
    let term = cluster.node(leader).status().term;
    cluster.restart(follower).await;
    cluster.assert_equal_at(last).await;
    assert_eq!(cluster.node(leader).status().term, term, "the follower started an election");
    assert_eq!(cluster.leader().await, leader);
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_recovers_after_all_nodes_are_killed() {
    let mut cluster = Cluster::of_three().await;
    for number in 0..20 {
        propose(cluster.node(number % 3), put(&format!("w{number}"))).await;
    }
    (0..3).for_each(|number| cluster.kill(number));
    for number in 0..3 {
        cluster.restart(number).await;
    }
    let committed = propose_surely(cluster.node(0), put_keyed("after", "k")).await;
    cluster.assert_equal_at(committed.index).await;
    assert!((0..20).all(|number| has_workflow(cluster.node(0), &format!("w{number}"))));
}

/// Breaks part of a running node's storage. Asserts that the node stops with `reason`, and that
/// every acknowledged write is present after the repair.
async fn assert_stops_on_storage_failure(
    reason: &str,
    break_it: impl FnOnce(&Path) -> io::Result<()>,
    repair: impl FnOnce(&Path) -> io::Result<()>,
) {
    let mut cluster = Cluster::found_with(|options| {
        options.snapshot_after_entries = 40;
        options.wal_segment_bytes = 16 * 1024;
    })
    .await;
    let (node, dir) = (cluster.node(0).clone(), cluster.path(0));
    propose(&node, put("w0")).await;
    break_it(&dir).unwrap();
    let mut acknowledged = 1;
    let refused = loop {
        match node.propose(put(&format!("w{acknowledged}")), SOON).await {
            Ok(_) => acknowledged += 1,
            Err(refused) => break refused,
        }
        assert!(acknowledged < 10_000, "the storage failure was not detected");
    };
    assert!(matches!(refused, ProposeError::Unknown | ProposeError::Stopping), "{refused}");
    let stop_reason = tokio::time::timeout(SOON, node.stopped()).await.unwrap();
    assert!(stop_reason.contains(reason), "{stop_reason}");
    assert_eq!(node.status().storage.state, StorageState::Failed);
    assert_eq!(node.propose(put("late"), SOON).await, Err(ProposeError::Stopping));
    drop(node);
    cluster.kill(0);
    repair(&dir).unwrap();
    cluster.restart(0).await;
    cluster.node(0).catch_up(SOON).await.unwrap();
    let has = |number: &u32| has_workflow(cluster.node(0), &format!("w{number}"));
    assert!((0..acknowledged).all(|number| has(&number)), "of {acknowledged} some are lost");
}

#[tokio::test(flavor = "multi_thread")]
async fn stops_when_a_snapshot_cannot_be_written() {
    let away = |dir: &Path| std::fs::rename(dir.join("snapshots"), dir.join("away"));
    let back = |dir: &Path| std::fs::rename(dir.join("away"), dir.join("snapshots"));
    assert_stops_on_storage_failure("writing a snapshot failed", away, back).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stops_when_the_history_cannot_be_made_durable() {
    let away = |dir: &Path| std::fs::rename(dir.join("history"), dir.join("away"));
    let back = |dir: &Path| std::fs::rename(dir.join("away"), dir.join("history"));
    assert_stops_on_storage_failure("flushing the history failed", away, back).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stops_when_its_identity_cannot_be_written() {
    let block = |dir: &Path| std::fs::create_dir(dir.join("identity.new"));
    let clear = |dir: &Path| std::fs::remove_dir(dir.join("identity.new"));
    assert_stops_on_storage_failure("identity failed", block, clear).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stops_when_its_log_cannot_be_extended() {
    let away = |dir: &Path| std::fs::rename(dir.join("wal"), dir.join("away"));
    let back = |dir: &Path| std::fs::rename(dir.join("away"), dir.join("wal"));
    assert_stops_on_storage_failure("writing the log at", away, back).await;
}

/// A response that was sent before the confirmation began proves nothing: the follower may have
/// voted for another leader since.
#[tokio::test(flavor = "multi_thread")]
async fn delayed_responses_do_not_confirm_leadership() {
    const DELAY: Duration = Duration::from_millis(500);
    let cluster = Cluster::of_three_with(|options| {
        options.timing.heartbeat = Duration::from_millis(200);
        options.timing.election_min = Duration::from_secs(3);
        options.timing.election_max = Duration::from_secs(6);
    })
    .await;
    let leader = cluster.leader().await;
    let node = cluster.node(leader);
    let term = node.leadership().borrow().term;
    cluster.assert_equal_at(propose(node, put("first")).await.index).await;

    // The first acknowledgement commits the entry, and the leader announces that to the other
    // follower. That follower's acknowledgement of the entry arrives after the announcement.
    cluster.delay_responses((leader + 1) % 3, DELAY);
    cluster.delay_responses((leader + 2) % 3, DELAY + DELAY / 5);
    let confirmation = async {
        tokio::time::sleep(DELAY * 4 / 5).await;
        let begun = Instant::now();
        node.confirm_leadership(term, SOON).await.map(|()| begun.elapsed())
    };
    let (_, confirmed) = tokio::join!(node.propose(put("second"), SOON), confirmation);
    assert!(!confirmed.as_ref().is_ok_and(|&took| took < DELAY), "confirmed in {confirmed:?}");
}
