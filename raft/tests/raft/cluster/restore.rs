//! Restore from backup, recovery after quorum loss, and address changes.

use std::path::Path;
use std::time::Duration;

use quorate_raft::codec::{self, FrameError, Service};
use quorate_raft::{
    Backup, LocalData, Node, OpenError, ProposeError, Start, inspect, local_data, recover, restore,
};
use tokio::time::Instant;

use crate::cluster::harness::{Cluster, SOON, has_workflow, propose, put, wait_for};

async fn backup(node: &Node) -> Vec<u8> {
    let mut pieces = node.backup(None, SOON).await.unwrap();
    let mut bytes = Vec::new();
    while let Some(piece) = pieces.recv().await {
        bytes.extend(piece.unwrap());
    }
    bytes
}

/// Restores a node's backup into a new single-node cluster. Also returns the backup's summary.
pub(crate) async fn restored(node: &Node) -> (Cluster, Backup) {
    let mut cluster = Cluster::empty(|_| ());
    let file = cluster.path(9);
    std::fs::write(&file, backup(node).await).unwrap();
    let backup = inspect(&file).unwrap();
    restore(&file, &cluster.path(0), None).await.unwrap();
    cluster.start(0, Start::Resume).await.unwrap();
    cluster.leader().await;
    (cluster, backup)
}

#[tokio::test(flavor = "multi_thread")]
async fn restores_new_cluster_from_backup() {
    let old = Cluster::found().await;
    let last = propose(old.node(0), put("before")).await.index;
    let (mut new, backup) = restored(old.node(0)).await;
    assert_eq!((backup.index, backup.workflows), (last.0, 1));
    assert_eq!(backup.members[&1], old.address(0).to_string());
    propose(old.node(0), put("after")).await;
    assert!(has_workflow(new.node(0), "before") && !has_workflow(new.node(0), "after"));

    // The clusters reject each other's nodes, and log indexes are not reused.
    let address = new.address(0).to_string();
    let stranger = codec::connect(&address, old.node(0).cluster(), Service::Raft, SOON).await;
    assert!(matches!(stranger, Err(FrameError::OtherCluster { .. })), "{stranger:?}");
    let next = propose(new.node(0), put("new")).await.index;
    assert!(next.0 > 1_000_000 + last.0, "{next}");

    // The restored cluster supports joins and restarts like any other.
    new.join(1).await;
    new.wait_for_voters(2).await;
    assert!(new.node(1).id() > next.0);
    new.kill(0);
    new.restart(0).await;
    let index = propose(new.node(0), put("again")).await.index;
    new.assert_equal_at(index).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_can_pause_all_workflows() {
    let old = Cluster::found().await;
    propose(old.node(0), put("nightly")).await;
    let file = old.path(9);
    std::fs::write(&file, backup(old.node(0)).await).unwrap();
    let mut new = Cluster::empty(|_| ());
    restore(&file, &new.path(0), Some("ann".into())).await.unwrap();
    new.start(0, Start::Resume).await.unwrap();
    let by = new.node(0).with_state(|state| {
        let pause = state.workflows()["nightly"].pause.clone();
        pause.map(|pause| pause.by)
    });
    assert_eq!(by.as_deref(), Some("ann"));
}

#[tokio::test(flavor = "multi_thread")]
async fn truncated_backup_is_not_restored() {
    let cluster = Cluster::found().await;
    propose(cluster.node(0), put("before")).await;
    let valid = backup(cluster.node(0)).await;
    let (file, dir) = (cluster.path(9), cluster.path(8));
    for length in [0, 11, valid.len() / 2, valid.len() - 1] {
        std::fs::write(&file, &valid[..length]).unwrap();
        assert!(inspect(&file).is_err(), "{length} bytes");
        let refused = restore(&file, &dir, None).await;
        assert!(matches!(refused, Err(OpenError::Refused(_) | OpenError::Storage(_))));
        assert!(!quorate_raft::holds_node(&dir));
    }
    std::fs::write(&file, &valid).unwrap();
    let taken = restore(&file, &cluster.path(0), None).await;
    assert!(matches!(taken, Err(OpenError::NotHere(_))), "{taken:?}");
    restore(&file, &dir, None).await.unwrap();
}

/// Inspects the data of a stopped node, retrying until the node has released its files.
async fn wait_for_local_data(dir: &Path) -> LocalData {
    let deadline = Instant::now() + SOON;
    loop {
        match local_data(dir).await {
            Ok(found) => return found,
            Err(error) => assert!(Instant::now() < deadline, "{error}"),
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sole_survivor_recovers_with_its_whole_log() {
    let mut cluster = Cluster::of_three().await;
    let survivor = cluster.leader().await;
    propose(cluster.node(survivor), put("acknowledged")).await;
    let running = local_data(&cluster.path(survivor)).await;
    assert!(matches!(running, Err(OpenError::NotHere(_))), "{running:?}");
    (0..3).filter(|&number| number != survivor).for_each(|number| cluster.kill(number));
    // The leader appends this entry before it learns that it has lost its quorum.
    let request = put("in-doubt");
    let unknown = cluster.node(survivor).propose(request, Duration::from_millis(500)).await;
    assert_eq!(unknown.unwrap_err(), ProposeError::Unknown);
    let old = cluster.node(survivor).cluster();
    cluster.stop(survivor).await;

    let found = wait_for_local_data(&cluster.path(survivor)).await;
    assert!(found.cluster == old && found.last > found.committed, "{found:?}");
    let (successor, aside) = recover(&cluster.path(survivor)).await.unwrap();
    assert!(successor.cluster != old && successor.knows == found.last, "{successor:?}");
    assert!(aside.join("identity").exists());
    cluster.restart(survivor).await;
    let node = cluster.node(survivor);
    wait_for("a leader", || node.leadership().borrow().leads.then_some(())).await;
    assert!(has_workflow(node, "acknowledged") && has_workflow(node, "in-doubt"));
    cluster.join(3).await;
    cluster.wait_for_voters(2).await;
    let index = propose(cluster.node(3), put("after")).await.index;
    cluster.assert_equal_at(index).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_can_change_address_one_at_a_time() {
    let mut cluster = Cluster::of_three().await;
    for number in 0..3 {
        cluster.relocate(number).await;
        let address = cluster.address(number).to_string();
        let id = cluster.node(number).id();
        let known = |node: &Node| {
            let members = node.status().members;
            members.iter().any(|member| member.id == id && member.address == address)
        };
        let all_know = || cluster.nodes().all(known).then_some(());
        wait_for("its new address", all_know).await;
    }
    let index = propose(cluster.node(0), put("after")).await.index;
    cluster.assert_equal_at(index).await;
    // The relocated nodes still count towards the quorum.
    let leader = cluster.leader().await;
    cluster.kill((leader + 1) % 3);
    propose(cluster.node(leader), put("with-two")).await;
}
