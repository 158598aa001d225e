//! A healthy cluster of three voters.

use quorate_model::Command;
use quorate_raft::{ProposeError, REQUEST_BYTES_MAX};

use crate::cluster::harness::{
    Cluster, SOON, has_workflow, propose, propose_surely, put, put_keyed, wait_for,
};

#[tokio::test(flavor = "multi_thread")]
async fn accepts_proposals_on_every_node() {
    let cluster = Cluster::of_three().await;
    for number in 0..3 {
        let name = format!("w{number}");
        let committed = propose(cluster.node(number), put(&name)).await;
        assert!(has_workflow(cluster.node(number), &name), "a node reads what it wrote");
        cluster.assert_equal_at(committed.index).await;
    }
    let all_want_vote = cluster.node(0).status().members.iter().all(|member| member.wants_vote);
    assert!(all_want_vote);
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_reads_are_linearizable() {
    let cluster = Cluster::of_three().await;
    let leader = cluster.leader().await;
    for round in 0..50 {
        let name = format!("w{round}");
        propose(cluster.node(leader), put(&name)).await;
        let follower = cluster.node((leader + 1 + round % 2) % 3);
        follower.catch_up(SOON).await.unwrap();
        assert!(has_workflow(follower, &name), "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn idempotency_key_applies_across_nodes() {
    let cluster = Cluster::of_three().await;
    let mut replayed = Vec::new();
    for number in 0..3 {
        replayed.push(propose(cluster.node(number), put_keyed("a", "k")).await.answer.replayed);
    }
    assert_eq!(replayed, [false, true, true]);
}

#[tokio::test(flavor = "multi_thread")]
async fn accepts_writes_after_leadership_transfer() {
    let cluster = Cluster::of_three().await;
    for to in [1, 2, 0] {
        let id = cluster.node(to).id();
        cluster.node(0).transfer_leadership(Some(id), SOON).await.unwrap();
        let leads = || cluster.node(to).leadership().borrow().leads.then_some(());
        wait_for("new leader", leads).await;
        propose(cluster.node(0), put(&format!("w{to}"))).await;
    }
    let refused = cluster.node(0).transfer_leadership(Some(99), SOON).await;
    assert_eq!(refused, Err(ProposeError::Membership("node 99 is not a voter".into())));
}

#[tokio::test(flavor = "multi_thread")]
async fn replicates_the_largest_request_and_refuses_one_byte_more() {
    let cluster = Cluster::of_three().await;
    let node = cluster.node(cluster.leader().await);
    let with_source = |bytes: usize| {
        let mut request = put("a");
        if let Command::PutWorkflow(put) = &mut request.command {
            put.definition.source = "x".repeat(bytes);
        }
        request
    };
    let excess = async |source| match node.propose(with_source(source), SOON).await {
        Err(ProposeError::TooLarge { bytes, bytes_max }) => bytes - bytes_max,
        other => panic!("{other:?}"),
    };
    let fits = REQUEST_BYTES_MAX - usize::try_from(excess(REQUEST_BYTES_MAX).await).unwrap();
    assert_eq!(excess(fits + 1).await, 1);
    let committed = propose_surely(node, with_source(fits)).await;
    cluster.assert_equal_at(committed.index).await;
}
