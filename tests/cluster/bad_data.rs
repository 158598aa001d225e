//! A node refuses a damaged or rolled-back data directory and explains how to recover.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::harness::node::{Process, Setup};
use crate::harness::{Cluster, Options};
use crate::tasks::SHORT;

/// The advice that every error about lost data must give.
const REJOIN_ADVICE: &str = "join the cluster as a new node";

/// Peers report the last start they saw of a node about once a minute.
const DETECTION_TIMEOUT: Duration = Duration::from_secs(90);

/// Starts a node, completes some runs and kills it.
fn killed() -> Cluster {
    let mut cluster = Cluster::start(1, &Options::with_short_lease());
    run_some(&cluster, 20);
    cluster.nodes[0].kill();
    cluster
}

fn run_some(cluster: &Cluster, count: usize) {
    let runs: Vec<String> = (0..count).map(|_| cluster.client.submit(SHORT)).collect();
    runs.iter().for_each(|run| assert_eq!(cluster.client.await_end(run), "succeeded"));
}

fn home(cluster: &Cluster) -> PathBuf {
    cluster.nodes[0].setup.home.clone()
}

/// The WAL segments, oldest first.
fn segments(home: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(home.join("wal")).expect("the log is a folder");
    let mut files: Vec<PathBuf> =
        entries.map(|entry| entry.expect("the directory can be listed").path()).collect();
    files.sort();
    files
}

/// An old copy of a whole data directory is consistent, so the node cannot detect the rollback. Its
/// peers remember the last start they saw, even across their own restarts.
#[test]
fn refuses_data_directory_restored_from_old_copy() {
    let mut cluster = Cluster::start(3, &Options::default());
    run_some(&cluster, 5);
    cluster.nodes[2].power_off();
    let old = copy_aside(&cluster, 2);
    cluster.nodes[2].restart();
    cluster.await_voters(3);
    run_some(&cluster, 5);
    cluster.nodes.iter_mut().for_each(Process::power_off);
    cluster.nodes[..2].iter_mut().for_each(Process::restart);
    run_some(&cluster, 5);
    assert_detects_rollback(&mut cluster, 2, &old);
    run_some(&cluster, 5);
}

/// The copy is from the node's latest start. The leader detects that acknowledged entries are
/// missing, and is not disrupted.
#[test]
fn refuses_data_directory_copied_while_node_ran() {
    let mut cluster = Cluster::start(3, &Options::default());
    let leader = cluster.await_leader();
    let victim = (0..3).find(|&node| node != leader).expect("a follower exists");
    run_some(&cluster, 5);
    cluster.nodes[victim].freeze();
    let old = copy_aside(&cluster, victim);
    cluster.nodes[victim].thaw();
    run_some(&cluster, 20);
    cluster.digests();
    assert_detects_rollback(&mut cluster, victim, &old);
    assert_eq!(cluster.leader(), Some(leader), "the leader is not harmed");
    run_some(&cluster, 5);
}

fn copy_aside(cluster: &Cluster, node: usize) -> PathBuf {
    let old = cluster.folder().join("old");
    copy_folder(&cluster.nodes[node].setup.home, &old);
    old
}

/// Restores an old copy of a node's data directory and asserts that the node detects it and exits.
#[track_caller]
fn assert_detects_rollback(cluster: &mut Cluster, victim: usize, old: &Path) {
    cluster.nodes[victim].power_off();
    let home = cluster.nodes[victim].setup.home.clone();
    fs::remove_dir_all(&home).expect("the folder can be removed");
    copy_folder(old, &home);
    let before = cluster.nodes[victim].log().len();
    // The node may serve briefly until it contacts its peers.
    if cluster.nodes[victim].try_restart().is_ok() {
        let status = cluster.nodes[victim].exited(DETECTION_TIMEOUT).expect("the node exits");
        assert!(!status.success());
    }
    let output = cluster.nodes[victim].log().split_off(before);
    assert!(output.contains("is an old copy") && output.contains(REJOIN_ADVICE), "{output}");
}

/// Asserts that the node fails to start with an error that contains all `words`.
#[track_caller]
fn assert_refused(cluster: &mut Cluster, words: &[&str]) {
    let output = cluster.nodes[0].try_restart().expect_err("the node refuses to start");
    for word in words {
        assert!(output.contains(word), "the error lacks {word:?}: {output}");
    }
}

fn copy_folder(from: &Path, to: &Path) {
    let copied = std::process::Command::new("cp").arg("-a").arg(from).arg(to).status();
    assert!(copied.is_ok_and(|status| status.success()), "cannot copy {}", from.display());
}

#[test]
fn refuses_a_log_with_a_flipped_bit_in_the_middle() {
    let mut cluster = killed();
    let file = segments(&home(&cluster)).remove(0);
    let mut bytes = fs::read(&file).expect("a segment is readable");
    // Segments are padded with zeros, so use the middle of the written part.
    let written = bytes.iter().rposition(|&byte| byte != 0).expect("the segment is not empty");
    bytes[written / 2] ^= 0x10;
    fs::write(&file, bytes).expect("a segment is writable");
    assert_refused(&mut cluster, &["is corrupt at byte", REJOIN_ADVICE]);
}

#[test]
fn refuses_an_empty_log_if_the_node_has_an_identity() {
    let mut cluster = killed();
    let wal = home(&cluster).join("wal");
    fs::remove_dir_all(&wal).expect("the log can be removed");
    fs::create_dir(&wal).expect("an empty one can be made");
    assert_refused(&mut cluster, &["missing or empty", REJOIN_ADVICE]);
}

#[test]
fn refuses_a_log_that_was_rolled_back() {
    let mut cluster = killed();
    let (wal, old) = (home(&cluster).join("wal"), cluster.folder().join("old-wal"));
    copy_folder(&wal, &old);
    cluster.nodes[0].restart();
    cluster.await_voters(1);
    run_some(&cluster, 20);
    // The log's floor is raised no later than the next start.
    cluster.nodes[0].restart();
    cluster.await_voters(1);
    cluster.nodes[0].kill();
    fs::remove_dir_all(&wal).expect("the log can be removed");
    copy_folder(&old, &wal);
    assert_refused(&mut cluster, &["an old copy", REJOIN_ADVICE]);
}

#[test]
fn refuses_a_log_of_another_node() {
    let mut cluster = killed();
    let other = killed();
    let (ours, theirs) = (home(&cluster).join("wal"), home(&other).join("wal"));
    fs::remove_dir_all(&ours).expect("the log can be removed");
    copy_folder(&theirs, &ours);
    assert_refused(&mut cluster, &["belongs to node 1 of cluster", "return each data directory"]);
}

/// The setup of a second process that uses the node's data directory.
fn beside(cluster: &Cluster, name: &str) -> Setup {
    let mut setup = cluster.nodes[0].setup.clone();
    setup.listen.set_port(0);
    setup.name = name.to_owned();
    setup
}

#[test]
fn refuses_data_directory_in_use() {
    let mut cluster = Cluster::start(1, &Options::default());
    // The second process must fail before it listens.
    let twin = Process::try_start(beside(&cluster, "twin"));
    let output = twin.expect_err("the data directory is locked");
    assert!(output.contains("use"), "{output}");
    run_some(&cluster, 1);
    cluster.nodes[0].kill();
}

/// A node is started with another cluster's address and key. Its own key must stay unchanged.
#[test]
fn refuses_to_move_a_node_to_another_cluster() {
    let mut cluster = Cluster::start(1, &Options::default());
    let mut other = Setup { home: cluster.folder().join("other"), ..beside(&cluster, "other") };
    other.flags.push("--no-worker".to_owned());
    let other = Process::start(other);
    let [own, foreign] = ["own", "foreign"].map(|name| key_file(cluster.folder(), name));
    let kept = home(&cluster).join("cluster.key");
    let is_untouched = || fs::read(&kept).is_ok_and(|key| key == b"own");
    let mut flags = cluster.nodes[0].setup.flags.clone();
    flags.extend(["--cluster-key".to_owned(), own]);
    cluster.nodes[0].setup.flags.clone_from(&flags);
    cluster.nodes[0].restart();
    assert!(is_untouched(), "the node stores a copy of the key");

    *flags.last_mut().expect("the key is the last") = foreign;
    let twin = Setup { flags: flags.clone(), ..beside(&cluster, "twin") };
    let output = Process::try_start(twin).expect_err("the data directory is locked");
    assert!(output.contains("another process") && is_untouched(), "{output}");

    cluster.nodes[0].kill();
    cluster.nodes[0].setup.flags = flags;
    assert_refused(&mut cluster, &["cluster.key", "foreign", "omit --cluster-key"]);
    cluster.nodes[0].setup.join(other.address().to_string());
    let advice = ["omit --join", "an empty data directory"];
    assert_refused(&mut cluster, &["belongs to another cluster", advice[0], advice[1]]);
    assert!(is_untouched());
}

/// A file with a key that only its owner can read.
fn key_file(folder: &Path, key: &str) -> String {
    let path = folder.join(key);
    fs::write(&path, key).expect("a key can be written");
    let private = fs::Permissions::from_mode(0o600);
    fs::set_permissions(&path, private).expect("the mode can be set");
    path.display().to_string()
}

#[test]
fn truncates_a_torn_record() {
    let mut cluster = killed();
    let last = segments(&home(&cluster)).pop().expect("there is a segment");
    let mut bytes = fs::read(&last).expect("a segment is readable");
    let written = bytes.iter().rposition(|&byte| byte != 0).expect("the segment is not empty") + 1;
    // Simulate a torn write: a header whose length exceeds the remaining data.
    let torn = [0xff, 0x01, 0x00, 0x00, 0xde, 0xad, 0xbe, 0xef, 0x07];
    bytes.truncate(written);
    bytes.extend_from_slice(&torn);
    fs::write(&last, bytes).expect("a segment is writable");
    cluster.nodes[0].restart();
    cluster.await_voters(1);
    run_some(&cluster, 1);
    assert_eq!(cluster.runs().len(), 21, "an acknowledged run was lost");
}
