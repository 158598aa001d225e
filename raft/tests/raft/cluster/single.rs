//! A single-node cluster.

use std::time::Duration;

use quorate_model::{Reply, VersionTag};
use quorate_raft::ProposeError;

use crate::cluster::harness::{Cluster, SOON, has_workflow, propose, put, put_keyed, wait_for};

#[tokio::test(flavor = "multi_thread")]
async fn state_survives_restart() {
    let mut cluster = Cluster::found().await;
    let (id, name) = (cluster.node(0).id(), cluster.node(0).cluster());
    let committed = propose(cluster.node(0), put("a")).await;
    let tag = VersionTag::new(1, committed.index);
    assert_eq!(committed.answer.reply, Ok(Reply::WorkflowPut { tag, changed: true }));
    let hash = cluster.node(0).with_state(quorate_model::State::hash);

    cluster.stop(0).await;
    cluster.restart(0).await;
    let node = cluster.node(0);
    let index = node.catch_up(SOON).await.unwrap();
    assert!(index > committed.index, "a new term begins with an entry of its own");
    assert_eq!((node.id(), node.cluster()), (id, name));
    assert_eq!(node.with_state(quorate_model::State::hash), hash);
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_writes_survive_kill() {
    let mut cluster = Cluster::found().await;
    for round in 0..3 {
        propose(cluster.node(0), put(&format!("w{round}"))).await;
        cluster.kill(0);
        cluster.restart(0).await;
    }
    cluster.node(0).catch_up(SOON).await.unwrap();
    for round in 0..3 {
        assert!(has_workflow(cluster.node(0), &format!("w{round}")));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_leader_and_rejects_wrong_term() {
    let cluster = Cluster::found().await;
    let node = cluster.node(0);
    let current = node.leadership().borrow().clone();
    assert_eq!(current.leader, Some((node.id(), cluster.address(0).to_string())));

    node.confirm_leadership(current.term, SOON).await.unwrap();
    let done = node.propose_as(current.term, &[put("a"), put("b")], SOON).await.unwrap();
    assert_eq!(done.len(), 2);
    assert_eq!(done[0].index, done[1].index, "proposed together, in one entry");
    let deposed = node.propose_as(current.term + 1, &[put("c")], SOON).await;
    assert!(matches!(deposed, Err(ProposeError::NoLeader { .. })), "{deposed:?}");
    let deposed = node.confirm_leadership(current.term + 1, SOON).await;
    assert!(matches!(deposed, Err(ProposeError::NoLeader { .. })), "{deposed:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_concurrent_proposals() {
    let cluster = Cluster::found().await;
    let node = cluster.node(0);
    let before = node.status().proposals.entries;
    let all = (0..500).map(|number| {
        let node = node.clone();
        tokio::spawn(async move { propose(&node, put(&format!("w{number}"))).await })
    });
    for proposed in all.collect::<Vec<_>>() {
        proposed.await.unwrap();
    }
    let status = node.status();
    let entries = status.proposals.entries - before;
    assert!(entries < 250, "500 requests took {entries} entries");
    assert_eq!(status.proposals.queued, 0);
    assert!(status.quorate && status.leads);
}

#[tokio::test(flavor = "multi_thread")]
async fn replays_response_for_repeated_idempotency_key() {
    let cluster = Cluster::found().await;
    let node = cluster.node(0);
    let first = propose(node, put_keyed("a", "k")).await;
    let again = propose(node, put_keyed("a", "k")).await;
    assert_eq!((first.answer.replayed, again.answer.replayed), (false, true));
    assert_eq!(first.answer.reply, again.answer.reply);
}

#[tokio::test(flavor = "multi_thread")]
async fn shutdown_reports_reason_and_rejects_proposals() {
    let cluster = Cluster::found().await;
    let node = cluster.node(0).clone();
    let stopped = tokio::spawn({
        let node = node.clone();
        async move { node.stopped().await }
    });
    node.shutdown().await;
    assert_eq!(stopped.await.unwrap(), "the node was shut down");
    let refused = node.propose(put("a"), Duration::from_millis(100)).await;
    assert_eq!(refused, Err(ProposeError::Stopping));
    wait_for("end of leadership", || (!node.leadership().borrow().leads).then_some(())).await;
}
