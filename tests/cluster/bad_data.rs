//! A data folder that is not as the node left it is refused, with a word about what to do.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::harness::node::{Process, Setup};
use crate::harness::{Cluster, Options};
use crate::tasks::SHORT;

/// The way out that every refusal of lost data names.
const ASIDE: &str = "join the cluster as a new node";

/// Who has heard of a node's last start tells it on the next occasion, which comes each minute.
const REMINDED: Duration = Duration::from_secs(90);

/// A node with some runs behind it, killed.
fn killed() -> Cluster {
    let mut cluster = Cluster::start(1, &Options::default());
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

/// The files of the log, oldest first.
fn segments(home: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(home.join("wal")).expect("the log is a folder");
    let mut files: Vec<PathBuf> =
        entries.map(|entry| entry.expect("it can be listed").path()).collect();
    files.sort();
    files
}

/// A whole folder put back from an old copy fits together: the node cannot know. The others
/// remember which start of it they spoke to last, even if all of them were started anew since.
#[test]
fn refuses_a_folder_that_was_rolled_back_whole() {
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
    assert_forgets(&mut cluster, 2, &old);
    run_some(&cluster, 5);
}

/// A copy of a node that ran, and was never started again since: the leader has its word for
/// what is missing, and is not harmed.
#[test]
fn refuses_a_folder_that_was_copied_while_the_node_ran() {
    let mut cluster = Cluster::start(3, &Options::default());
    let leader = cluster.await_leader();
    let victim = (0..3).find(|&node| node != leader).expect("one leads");
    run_some(&cluster, 5);
    cluster.nodes[victim].freeze();
    let old = copy_aside(&cluster, victim);
    cluster.nodes[victim].thaw();
    run_some(&cluster, 20);
    cluster.digests();
    assert_forgets(&mut cluster, victim, &old);
    assert_eq!(cluster.leader(), Some(leader), "the leader is not harmed");
    run_some(&cluster, 5);
}

fn copy_aside(cluster: &Cluster, node: usize) -> PathBuf {
    let old = cluster.folder().join("old");
    copy_folder(&cluster.nodes[node].setup.home, &old);
    old
}

/// Puts the old copy in the place of the node's folder. The node must find out, and stop.
#[track_caller]
fn assert_forgets(cluster: &mut Cluster, victim: usize, old: &Path) {
    cluster.nodes[victim].power_off();
    let home = cluster.nodes[victim].setup.home.clone();
    fs::remove_dir_all(&home).expect("the folder can be removed");
    copy_folder(old, &home);
    let before = cluster.nodes[victim].log().len();
    // It may serve for a moment, until it meets the others.
    if cluster.nodes[victim].try_restart().is_ok() {
        let status = cluster.nodes[victim].exited(REMINDED).expect("the node stops by itself");
        assert!(!status.success());
    }
    let said = cluster.nodes[victim].log().split_off(before);
    assert!(said.contains("is an old copy") && said.contains(ASIDE), "{said}");
}

/// Starts the node, which must refuse, and tell where and how to go on.
#[track_caller]
fn assert_refused(cluster: &mut Cluster, words: &[&str]) {
    let said = cluster.nodes[0].try_restart().expect_err("such a folder is refused");
    for word in words {
        assert!(said.contains(word), "it does not say {word:?}: {said}");
    }
}

fn copy_folder(from: &Path, to: &Path) {
    let copied = std::process::Command::new("cp").arg("-a").arg(from).arg(to).status();
    assert!(copied.is_ok_and(|status| status.success()), "{} can be copied", from.display());
}

#[test]
fn refuses_a_log_with_a_flipped_bit_in_the_middle() {
    let mut cluster = killed();
    let file = segments(&home(&cluster)).remove(0);
    let mut bytes = fs::read(&file).expect("a segment is readable");
    // Segments are filled up with zeros: the middle of what is written, not of the file.
    let written = bytes.iter().rposition(|&byte| byte != 0).expect("something is written");
    bytes[written / 2] ^= 0x10;
    fs::write(&file, bytes).expect("a segment is writable");
    assert_refused(&mut cluster, &["is corrupt at byte", ASIDE]);
}

#[test]
fn refuses_an_emptied_log_beside_an_identity() {
    let mut cluster = killed();
    let wal = home(&cluster).join("wal");
    fs::remove_dir_all(&wal).expect("the log can be removed");
    fs::create_dir(&wal).expect("an empty one can be made");
    assert_refused(&mut cluster, &["missing or empty", ASIDE]);
}

#[test]
fn refuses_a_log_that_was_rolled_back() {
    let mut cluster = killed();
    let (wal, old) = (home(&cluster).join("wal"), cluster.folder().join("old-wal"));
    copy_folder(&wal, &old);
    cluster.nodes[0].restart();
    cluster.await_voters(1);
    run_some(&cluster, 20);
    // The floor is raised at a start at the latest.
    cluster.nodes[0].restart();
    cluster.await_voters(1);
    cluster.nodes[0].kill();
    fs::remove_dir_all(&wal).expect("the log can be removed");
    copy_folder(&old, &wal);
    assert_refused(&mut cluster, &["an old copy", ASIDE]);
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

/// Another process with the folder of the node.
fn beside(cluster: &Cluster, name: &str) -> Setup {
    let mut setup = cluster.nodes[0].setup.clone();
    setup.listen.set_port(0);
    setup.name = name.to_owned();
    setup
}

#[test]
fn refuses_a_folder_that_another_process_uses() {
    let mut cluster = Cluster::start(1, &Options::default());
    // Wait for no start: it must not come to that.
    let twin = Process::try_start(beside(&cluster, "twin"));
    let said = twin.expect_err("one folder is one node");
    assert!(said.contains("use"), "{said}");
    run_some(&cluster, 1);
    cluster.nodes[0].kill();
}

/// A node of one cluster is told to join another, with the key of that: its own is not touched.
#[test]
fn refuses_to_take_a_node_to_another_cluster() {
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
    assert!(is_untouched(), "it keeps a copy");

    *flags.last_mut().expect("the key is the last") = foreign;
    let twin = Setup { flags: flags.clone(), ..beside(&cluster, "twin") };
    let said = Process::try_start(twin).expect_err("one folder is one node");
    assert!(said.contains("another process") && is_untouched(), "{said}");

    cluster.nodes[0].kill();
    cluster.nodes[0].setup.flags = flags;
    assert_refused(&mut cluster, &["cluster.key", "foreign", "omit --cluster-key"]);
    cluster.nodes[0].setup.join(other.address().to_string());
    let ways_out = ["omit --join", "an empty data directory"];
    assert_refused(&mut cluster, &["belongs to another cluster", ways_out[0], ways_out[1]]);
    assert!(is_untouched());
}

/// A file with a key that only its owner can read.
fn key_file(folder: &Path, key: &str) -> String {
    let path = folder.join(key);
    fs::write(&path, key).expect("a key can be written");
    let private = fs::Permissions::from_mode(0o600);
    fs::set_permissions(&path, private).expect("it can be made private");
    path.display().to_string()
}

#[test]
fn cuts_off_a_record_that_was_half_written() {
    let mut cluster = killed();
    let last = segments(&home(&cluster)).pop().expect("there is a segment");
    let mut bytes = fs::read(&last).expect("a segment is readable");
    let written = bytes.iter().rposition(|&byte| byte != 0).expect("something is written") + 1;
    // As a cut in the middle of a write leaves it: a head that promises more than there is.
    let torn = [0xff, 0x01, 0x00, 0x00, 0xde, 0xad, 0xbe, 0xef, 0x07];
    bytes.truncate(written);
    bytes.extend_from_slice(&torn);
    fs::write(&last, bytes).expect("a segment is writable");
    cluster.nodes[0].restart();
    cluster.await_voters(1);
    run_some(&cluster, 1);
    assert_eq!(cluster.runs().len(), 21, "what was acknowledged is still there");
}
