//! Membership changes: adding and removing nodes.

use std::net::SocketAddr;
use std::time::Duration;

use quorate_raft::{ProposeError, Start};

use crate::cluster::harness::{Cluster, SOON, has_workflow, propose, put, wait_for};

#[tokio::test(flavor = "multi_thread")]
async fn node_ids_are_unique() {
    let mut cluster = Cluster::of_three().await;
    cluster.join(3).await;
    cluster.wait_for_voters(4).await;
    let mut ids: Vec<u64> = cluster.nodes().map(quorate_raft::Node::id).collect();
    ids.sort_unstable();
    ids.dedup();
    assert_eq!(ids.len(), 4);
    assert_eq!(ids[0], 1, "the founder");
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_node_is_replaced() {
    let mut cluster = Cluster::of_three().await;
    let leader = cluster.leader().await;
    let dead = (leader + 1) % 3;
    let id = cluster.node(dead).id();
    propose(cluster.node(leader), put("before")).await;
    cluster.kill(dead);
    let third = (leader + 2) % 3;
    cluster.node(third).remove(id, SOON).await.unwrap();
    cluster.wait_for_voters(2).await;
    let again = cluster.node(third).remove(id, SOON).await;
    assert_eq!(again, Err(ProposeError::Membership(format!("node {id} is not a cluster member"))));

    cluster.join(3).await;
    cluster.wait_for_voters(3).await;
    assert_ne!(cluster.node(3).id(), id);
    let committed = propose(cluster.node(3), put("after")).await;
    cluster.assert_equal_at(committed.index).await;
    assert!(has_workflow(cluster.node(3), "before"));
}

/// Nothing could be committed afterwards, not even the removal itself.
#[tokio::test(flavor = "multi_thread")]
async fn a_removal_that_leaves_no_quorum_is_refused() {
    let mut cluster = Cluster::of_three().await;
    let leader = cluster.leader().await;
    let (dead, alive) = ((leader + 1) % 3, (leader + 2) % 3);
    let dead_id = cluster.node(dead).id();
    cluster.kill(dead);
    // A response that is still in flight would count as a sign of life.
    wait_for("silence", || {
        let member = cluster.node(leader).status().members.into_iter().find(|it| it.id == dead_id);
        member?.last_contact.is_none_or(|ago| ago > Duration::from_secs(1)).then_some(())
    })
    .await;
    let id = cluster.node(alive).id();
    let refused = cluster.node(leader).remove(id, SOON).await.unwrap_err().to_string();
    assert!(
        refused.contains("only 1 reachable") && refused.contains("start the unreachable voters"),
        "{refused}"
    );
    propose(cluster.node(leader), put("still")).await;

    cluster.restart(dead).await;
    let committed = propose(cluster.node(leader), put("heard")).await;
    cluster.assert_equal_at(committed.index).await;
    cluster.node(leader).remove(id, SOON).await.unwrap();
    propose(cluster.node(leader), put("of-two")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_can_be_removed() {
    let cluster = Cluster::of_three().await;
    let leader = cluster.leader().await;
    let id = cluster.node(leader).id();
    let other = cluster.node((leader + 1) % 3);
    other.remove(id, SOON).await.unwrap();
    let follows = || other.leadership().borrow().leader.as_ref().is_some_and(|&(at, _)| at != id);
    wait_for("another leader", || follows().then_some(())).await;
    propose(other, put("after")).await;
    assert_eq!(other.status().members.len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_node_is_notified_and_stops() {
    let mut cluster = Cluster::of_three().await;
    let leader = cluster.leader().await;
    let (follower, last) = ((leader + 1) % 3, (leader + 2) % 3);
    // This includes the leader, although no node sends it the entry that removes it.
    for removed in [follower, leader] {
        let id = cluster.node(removed).id();
        cluster.node(last).remove(id, SOON).await.unwrap();
        assert_stops_as_removed(&cluster, removed).await;
    }
    propose(cluster.node(last), put("after")).await;

    // The node is notified again at every start.
    cluster.kill(follower);
    cluster.restart(follower).await;
    assert_stops_as_removed(&cluster, follower).await;
}

async fn assert_stops_as_removed(cluster: &Cluster, number: usize) {
    let stopped = tokio::time::timeout(SOON, cluster.node(number).stopped()).await;
    let reason = stopped.expect("it stops by itself");
    assert!(reason.contains("was permanently removed") && reason.contains("--join"), "{reason}");
}

/// A lagging member does not know the newest nodes, and must not report them as removed.
#[tokio::test(flavor = "multi_thread")]
async fn new_node_is_not_mistaken_for_removed_one() {
    let mut cluster = Cluster::of_three().await;
    let leader = cluster.leader().await;
    let behind = (leader + 1) % 3;
    cluster.kill(behind);
    cluster.join(3).await;
    cluster.wait_for_voters(4).await;
    // Only two nodes and the lagging one are left, so the quorum needs the lagging one.
    cluster.kill(leader);
    cluster.restart(behind).await;
    let committed = propose(cluster.node(3), put("after")).await;
    cluster.assert_equal_at(committed.index).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_was_announced_is_given_its_id_once() {
    let mut cluster = Cluster::found().await;
    // The announcer does not know whether the node will want to be a voter.
    let address = cluster.reserve(1).await;
    let announced = cluster.node(0).announce(&address, true, SOON).await.unwrap();
    cluster.join(1).await;
    assert_eq!(cluster.node(1).id(), announced.node);
    cluster.wait_for_voters(2).await;
    assert_eq!(cluster.node(0).status().members.len(), 2);

    // A second join request, as from a node that lost its disk before contacting any peer.
    let address = cluster.reserve(2).await;
    let announced = cluster.node(0).announce(&address, true, SOON).await.unwrap();
    let ask = || async { ask_to_join(&address, cluster.address(0)).await };
    assert_eq!(ask().await, announced.node);
    assert_ne!(ask().await, announced.node);
}

async fn ask_to_join(address: &str, seed: SocketAddr) -> u64 {
    let joined = quorate_raft::ask_to_join(&seed.to_string(), None, address, true, SOON).await;
    joined.unwrap().node
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_grows_to_five_and_shrinks_to_one() {
    let mut cluster = Cluster::found().await;
    for number in 1..5 {
        cluster.join(number).await;
        cluster.wait_for_voters(number + 1).await;
        let index = propose(cluster.node(number), put(&format!("with-{number}"))).await.index;
        cluster.assert_equal_at(index).await;
    }
    // Remove the founder first, regardless of which node is the leader.
    for number in 0..4 {
        let id = cluster.node(number).id();
        cluster.node(4).remove(id, SOON).await.unwrap();
        cluster.kill(number);
        cluster.wait_for_voters(4 - number).await;
        propose(cluster.node(4), put(&format!("without-{number}"))).await;
    }
    assert!(has_workflow(cluster.node(4), "with-1"));
}

#[tokio::test(flavor = "multi_thread")]
async fn last_voter_cannot_be_removed() {
    let cluster = Cluster::found().await;
    let node = cluster.node(0);
    let refused = node.remove(node.id(), SOON).await;
    assert!(matches!(refused, Err(ProposeError::Membership(_))), "{refused:?}");
    let refused = node.transfer_leadership(None, SOON).await;
    assert!(matches!(refused, Err(ProposeError::Membership(_))), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn pending_promotion_survives_leader_change() {
    let mut cluster = Cluster::of_three().await;
    let leader = cluster.leader().await;
    // The node is announced but never started, so it stays a learner.
    let address = "127.0.0.1:1".to_owned();
    let joined = cluster.node(leader).announce(&address, true, SOON).await.unwrap();
    cluster.stop(leader).await;
    let new_leader = cluster.leader().await;
    let members = cluster.node(new_leader).status().members;
    let learner = members.iter().find(|member| member.id == joined.node).unwrap();
    assert!(learner.wants_vote && !learner.voter);

    // A new node at the same address replaces it.
    let again = cluster.node(new_leader).announce(&address, false, SOON).await.unwrap();
    assert_ne!(again.node, joined.node);
    let members = cluster.node(new_leader).status().members;
    let at_address: Vec<u64> =
        members.iter().filter(|member| member.address == address).map(|member| member.id).collect();
    assert_eq!(at_address, [again.node]);
}

#[tokio::test(flavor = "multi_thread")]
async fn existing_data_directory_refuses_join_and_bootstrap() {
    let mut cluster = Cluster::found().await;
    let joined = cluster.node(0).announce("127.0.0.1:1", false, SOON).await.unwrap();
    cluster.stop(0).await;
    let start = Start::Join { node_id: joined.node, cluster_id: joined.cluster };
    for start in [start, Start::Bootstrap] {
        let refused = cluster.refusal(0, start).await;
        assert!(refused.contains("already contains a node"), "{refused}");
    }
    cluster.restart(0).await;
    cluster.leader().await;
}
