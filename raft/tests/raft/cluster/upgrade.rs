//! The cluster version. `scripts/upgrade-test` covers clusters that mix real releases.

use std::fs;

use quorate_model::command::UpgradeCluster;
use quorate_model::{Command, FormatVersion, Request, State};
use quorate_raft::{ProposeError, Release, Start};

use crate::cluster::harness::{Cluster, SOON, has_workflow, propose, propose_surely, put};

fn finalize() -> Request {
    let upgrade = UpgradeCluster { to: FormatVersion::LATEST, release_hold: true };
    Command::UpgradeCluster(upgrade).into()
}

/// The format that the identity file of a node declares.
fn format_on_disk(cluster: &Cluster, number: usize) -> FormatVersion {
    let identity = fs::read_to_string(cluster.path(number).join("identity")).unwrap();
    let format = identity.lines().next().unwrap().strip_prefix("quorate identity ").unwrap();
    FormatVersion(format.parse().unwrap())
}

/// Three nodes at version 1. Only the founding process starts a cluster at the latest version, so
/// the founder is restarted before its first entry.
async fn at_version_one() -> Cluster {
    let mut cluster = Cluster::found().await;
    cluster.stop(0).await;
    cluster.restart(0).await;
    cluster.join(1).await;
    cluster.join(2).await;
    cluster.wait_for_voters(3).await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn new_cluster_starts_at_the_latest_version() {
    let cluster = Cluster::found().await;
    propose(cluster.node(0), put("a")).await;
    assert_eq!(cluster.node(0).with_state(State::cluster_version), FormatVersion::LATEST);
    assert_eq!(format_on_disk(&cluster, 0), FormatVersion::LATEST);
}

#[tokio::test(flavor = "multi_thread")]
async fn version_rises_only_when_every_member_confirms_and_survives_a_restart() {
    let mut cluster = at_version_one().await;
    propose_surely(cluster.node(1), put("before")).await;
    let leader = cluster.leader().await;
    let (absent, follower) = ((leader + 1) % 3, (leader + 2) % 3);
    let absent_id = cluster.node(absent).id();
    cluster.stop(absent).await;

    let refused = cluster.node(follower).propose(finalize(), SOON).await.unwrap_err();
    let ProposeError::UpgradeRequired(reason) = refused else { panic!("{refused}") };
    let named = format!("node {absent_id} ({}) does not respond", cluster.address(absent));
    assert!(reason.contains(&named), "{reason}");
    for number in 0..3 {
        assert_eq!(format_on_disk(&cluster, number), FormatVersion::V1);
    }

    cluster.restart(absent).await;
    let members = cluster.node(follower).member_releases().await;
    assert_eq!(members.len(), 3);
    assert!(members.iter().all(|member| member.release == Some(Release::current())), "{members:?}");
    let raised = propose_surely(cluster.node(follower), finalize()).await;
    cluster.assert_equal_at(raised.index).await;

    for number in 0..3 {
        assert_eq!(format_on_disk(&cluster, number), FormatVersion::LATEST);
        cluster.kill(number);
        cluster.restart(number).await;
        let node = cluster.node(number);
        node.catch_up(SOON).await.unwrap();
        assert_eq!(node.cluster_version(), FormatVersion::LATEST);
        assert!(has_workflow(node, "before"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn quorum_suffices_to_reach_the_version_of_the_previous_release() {
    let mut cluster = at_version_one().await;
    let leader = cluster.leader().await;
    let (absent, follower) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.stop(absent).await;
    assert!(!cluster.node(follower).can_serve());

    let raise = UpgradeCluster { to: FormatVersion::PREVIOUS, release_hold: false };
    let raised = propose_surely(cluster.node(leader), Command::UpgradeCluster(raise).into()).await;
    cluster.restart(absent).await;
    cluster.assert_equal_at(raised.index).await;
    for number in 0..3 {
        assert!(cluster.node(number).can_serve());
        assert_eq!(format_on_disk(&cluster, number), FormatVersion::PREVIOUS);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn data_from_a_newer_release_is_refused_and_left_unchanged() {
    let mut cluster = Cluster::found().await;
    propose(cluster.node(0), put("a")).await;
    cluster.stop(0).await;
    let dir = cluster.path(0);
    let body = "quorate identity 200\nsomething new\n";
    let identity = format!("{body}crc32c {:08x}\n", crc32c::crc32c(body.as_bytes()));
    fs::write(dir.join("identity"), identity).unwrap();
    let contents = || {
        let parts = ["wal", "snapshots", "history"].map(|part| fs::read_dir(dir.join(part)));
        let files = parts.into_iter().flat_map(Result::unwrap).map(|entry| entry.unwrap().path());
        let files = files.filter(|path| path.is_file()).chain([dir.join("identity")]);
        files.map(|path| (path.clone(), fs::read(path).unwrap())).collect::<Vec<_>>()
    };
    let before = contents();

    let refusal = cluster.refusal(0, Start::Resume).await;
    assert!(refusal.contains("format 200") && refusal.contains("newer release"), "{refusal}");
    assert!(contents() == before, "the data directory was changed");
}
