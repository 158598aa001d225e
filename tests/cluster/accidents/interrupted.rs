//! `snapshot restore` and `recover`, killed at each change to the data directory and run again.

use std::fs;
use std::process::Command;

use quorate_test_support::environment::{binary, isolate};

use super::{LONG, copy_folder, start};
use crate::harness::{Cluster, skip};

/// The calls that move or remove a file, on any architecture.
const CALLS: &str = "?rename,?renameat,?renameat2,?unlink,?unlinkat,?rmdir";

/// The paths, within the data directory, whose first change is interrupted.
const PATHS: [&str; 11] = [
    "unfinished.new",
    "founding/identity.new",
    "identity",
    "snapshots",
    "wal",
    "peers",
    "founding/wal",
    "founding/snapshots",
    "founding/identity",
    "founding",
    "unfinished",
];

/// Runs a command until its first change to `path`. Returns whether it was killed there.
fn interrupt(cluster: &Cluster, line: &str, path: &str) -> bool {
    let mut strace = Command::new("strace");
    strace.args(["-f", "-o", "/dev/null", "-P", &format!("{}/{path}", cluster.home(0))]);
    strace.args(["-e", &format!("trace={CALLS}"), "-e", &format!("inject={CALLS}:signal=KILL")]);
    strace.arg(binary()).args(line.split(' ')).arg("--yes");
    !isolate(&mut strace, cluster.folder()).output().unwrap().status.success()
}

/// `line` builds the command from the data directory and a backup.
fn check(line: fn(&str, &str) -> String, keeps_data: bool, kills_min: usize) {
    let traced = Command::new("strace").args(["-o", "/dev/null", "true"]).status();
    if !traced.is_ok_and(|status| status.success()) {
        return skip("strace is missing, or may not trace");
    }
    let mut cluster = start(1, |_, _| ());
    cluster.add_worker("worker", |_| ());
    let run = cluster.client.submit(LONG);
    cluster.finish_undisturbed(&run);
    let [backup, stopped] = ["backup", "stopped"].map(|name| cluster.folder().join(name));
    cluster.must(&format!("snapshot save {}", backup.display()));
    let old = cluster.view(0).unwrap()["id"].clone();
    cluster.nodes[0].terminate();
    let home = cluster.nodes[0].setup.home.clone();
    copy_folder(&home, &stopped);

    let (line, mut kills) = (line(&cluster.home(0), backup.to_str().unwrap()), 0);
    for path in PATHS {
        fs::remove_dir_all(&home).unwrap();
        if keeps_data {
            copy_folder(&stopped, &home);
        }
        if interrupt(&cluster, &line, path) {
            kills += 1;
            cluster.must(&line);
        }
        cluster.nodes[0].restart();
        assert_eq!(cluster.client.run(&run)["state"], "succeeded", "killed at {path}");
        assert_ne!(cluster.view(0).unwrap()["id"], old, "killed at {path}");
        cluster.nodes[0].kill();
    }
    assert!(kills >= kills_min, "the command was killed only {kills} times");
    assert_eq!(cluster.ledger.starts(&run, "long"), 1);

    // A server must not take the remains for an empty folder, or for the old node.
    fs::remove_dir_all(&home).unwrap();
    if keeps_data {
        copy_folder(&stopped, &home);
    }
    assert!(interrupt(&cluster, &line, if keeps_data { "identity" } else { "founding/wal" }));
    assert!(cluster.nodes[0].try_restart().unwrap_err().contains("was interrupted"));
}

#[test]
fn killed_recovery_can_be_run_again() {
    check(|home, _| format!("recover --data {home} --force-new-cluster"), true, 9);
}

#[test]
fn killed_restore_can_be_run_again() {
    check(|home, backup| format!("snapshot restore {backup} --data {home}"), false, 6);
}
