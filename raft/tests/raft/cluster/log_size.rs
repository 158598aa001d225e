//! The limit on the bytes of the retained log.

use quorate_model::command::PutWorkflow;
use quorate_model::{Command, Name};
use quorate_raft::LogReadError;

use crate::cluster::harness::{Cluster, SOON, definition, propose, wait_for};

const REACH_BYTES: usize = 64 * 1024;

#[tokio::test(flavor = "multi_thread")]
async fn large_entries_shorten_the_log_and_a_new_node_still_gets_every_version() {
    let mut cluster =
        Cluster::found_with(|options| options.snapshot_after_bytes = REACH_BYTES as u64).await;
    let name: Name = "large".parse().unwrap();
    let version = |number: u32| definition(&number.to_string().repeat(5 * REACH_BYTES));
    let snapshots = || {
        let files = std::fs::read_dir(cluster.path(0).join("snapshots")).unwrap();
        let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
        names.filter_map(|name| name.split_once('-')?.0.parse().ok()).collect::<Vec<u64>>()
    };
    let mut indexes = Vec::new();
    for number in 1..=4 {
        let put = PutWorkflow {
            name: name.clone(),
            definition: version(number),
            expected: None,
            commit: Default::default(),
        };
        let index = propose(cluster.node(0), Command::PutWorkflow(put).into()).await.index;
        wait_for("snapshot", || snapshots().contains(&index.0).then_some(())).await;
        indexes.push(index);
    }
    wait_for("removal of old snapshots", || (snapshots().len() == 2).then_some(())).await;
    let read = |at: usize| cluster.node(0).entries(Some(indexes[at]), 1);
    let purged = async {
        while !matches!(read(2).await, Err(LogReadError::NotKept { .. })) {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(SOON, purged).await.unwrap();
    assert_eq!(read(3).await.unwrap().len(), 1);

    cluster.join(1).await;
    cluster.wait_for_voters(2).await;
    cluster.node(1).catch_up(SOON).await.unwrap();
    for number in 1..=4 {
        let found = cluster.node(1).with_state(|state| state.version_definition(&name, number));
        assert!(found.is_some_and(|found| *found == version(number)), "version {number}");
    }
}
