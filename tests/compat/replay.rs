//! Replaying a released log gives the same states as in the released binary, byte for byte.

use std::fs;

use quorate_model::{LogIndex, State};
use quorate_pinned::Release;
use quorate_raft::{CommittedEntry, ENTRIES_MAX, Node, Options, Start};

use crate::harness::{DEADLINE, Sandbox, for_each_release};

/// For each format: the finished runs, and those of them in the history. The released binary
/// reports these numbers in `quorate verify`.
const FINISHED_RUNS: &[(u64, u64)] = &[(10, 8), (24, 18), (39, 32), (59, 49), (65, 55)];

/// Returns the encoded states that the released binary wrote, by index: the snapshot's, then the
/// backup's.
fn released_states(release: Release) -> [(u64, Vec<u8>); 2] {
    let files = fs::read_dir(release.path("states")).expect("the states folder");
    let mut states: Vec<(u64, Vec<u8>)> = files
        .map(|file| {
            let path = file.expect("a directory entry").path();
            let index = path.file_stem().and_then(|stem| stem.to_str()?.parse().ok());
            (index.expect("the name is an index"), fs::read(path).expect("a readable file"))
        })
        .collect();
    states.sort();
    states.try_into().expect("two states")
}

#[track_caller]
fn assert_encodes_as(state: &State, (index, released): &(u64, Vec<u8>)) {
    let encode = || bincode::serde::encode_to_vec(state, bincode::config::standard());
    let encoded = state.cluster_version().scope(encode).expect("a state can be encoded");
    let same = encoded.iter().zip(released).take_while(|(new, old)| new == old).count();
    assert!(encoded == *released, "the state after entry {index} differs from byte {same} on");
}

async fn read_log(sandbox: &Sandbox) -> Vec<CommittedEntry> {
    // The only node of a cluster connects to no other, and nothing listens on port 1.
    let options = Options::new(sandbox.path("data"), "127.0.0.1:1", Start::Resume);
    let node = Node::open(options).await.expect("the data folder opens");
    node.catch_up(DEADLINE).await.expect("the node elects itself");
    let log = node.entries(Some(LogIndex(0)), ENTRIES_MAX).await.expect("the log is complete");
    node.shutdown().await;
    log
}

#[test]
fn replay_from_the_first_entry_gives_the_released_states() {
    for_each_release(|release| {
        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        let log = runtime.block_on(read_log(&Sandbox::with(release, &["data"])));
        for released in released_states(release) {
            let mut state = State::default();
            for logged in log.iter().take_while(|logged| logged.index.0 <= released.0) {
                if let Some(entry) = logged.entry.clone() {
                    state.apply(logged.index, entry);
                }
            }
            assert_encodes_as(&state, &released);
        }
    });
}

#[test]
fn replay_from_the_snapshot_gives_the_released_state() {
    for_each_release(|release| {
        let [_, last] = released_states(release);
        let mut sandbox = Sandbox::with(release, &["data"]);
        sandbox.start_server();
        sandbox.run(&format!("snapshot save replayed.snapshot --at {}", last.0));
        assert_encodes_as(&sandbox.state_in("replayed.snapshot"), &last);
    });
}

#[test]
fn released_backup_decodes_without_loss() {
    for_each_release(|release| {
        let [_, last] = released_states(release);
        let sandbox = Sandbox::with(release, &[]);
        assert_encodes_as(&sandbox.state_in("backup.snapshot"), &last);
    });
}

/// Nodes of different releases compare their hashes during an upgrade. The hash depends on the
/// architecture, and the fixture was made on a 64-bit little-endian one.
#[test]
#[cfg(all(target_pointer_width = "64", target_endian = "little"))]
fn released_state_keeps_its_hash_and_its_format() {
    for_each_release(|release| {
        let sandbox = Sandbox::with(release, &[]);
        let state = sandbox.state_in("backup.snapshot");
        let released = release.json("cluster.json");
        assert_eq!(format!("{:016x}", state.hash()), released["backup"]["state_hash"]);
        assert_eq!(state.cluster_version(), release.format);
    });
}

#[test]
fn data_folder_passes_verification() {
    for_each_release(|release| {
        let [_, (last, _)] = released_states(release);
        let audit = quorate_raft::verify(&Sandbox::with(release, &["data"]).path("data"), None);
        let audit = audit.expect("the data folder opens");
        assert_eq!(audit.faults, Vec::<String>::new());
        assert_eq!((audit.base, audit.last, audit.snapshots), (0, last, 1), "{audit:?}");
        let expected = FINISHED_RUNS[usize::from(release.format.0) - 1];
        assert_eq!((audit.runs_ended, audit.history_runs), expected);
    });
}
