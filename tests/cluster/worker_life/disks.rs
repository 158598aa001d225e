//! A worker's disk is full for a moment.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;
use std::{fs, thread};

use quorate_test_support::environment::{binary, isolate};

use super::start;
use crate::harness::cluster::folder;
use crate::harness::disk::Disk;
use crate::harness::{Cluster, SOON, skip, until};

/// The task does `work` while the disk is full, and ends once the test releases `go`.
fn with_full_disk(keys: &str, work: &str, check: impl FnOnce(&mut Cluster, &str, PathBuf)) {
    let place = folder();
    let disk = match Disk::create(place.path(), "disk") {
        Ok(disk) => disk,
        Err(reason) => return skip(&reason),
    };
    let mut cluster = start(1);
    let (folder, home) = (cluster.folder().join("far"), disk.folder().join("data"));
    fs::create_dir(&folder).unwrap();
    fs::create_dir(&home).unwrap();
    std::os::unix::fs::symlink(home, folder.join("data")).unwrap();
    cluster.start_worker("far", &[]);
    let run = cluster.client.submit(&format!(
        "  - {{id: a, {keys} run: '. $PROOF/ledger.sh; echo 1 >rows; began; work_until full; {work}; \
         touch $PROOF/done; work_until go'}}\n"
    ));
    cluster.await_start(&run, "a");
    let filler = disk.fill().unwrap();
    cluster.ledger.release("full");
    until(SOON, "the work is done", || cluster.ledger.folder().join("done").exists().then_some(()));
    check(&mut cluster, &run, filler);
    assert_eq!(cluster.ledger.starts(&run, "a"), 1);
}

const PRINT: &str = "seq 2000; echo ::output changed=yes";

#[test]
fn output_survives_a_full_disk_and_a_later_restart() {
    with_full_disk("", PRINT, |cluster, run, filler| {
        fs::remove_file(filler).unwrap();
        cluster.workers[0].terminate();
        cluster.workers[0].restart();
        cluster.ledger.release("go");
        assert_eq!(cluster.await_task(run, "a", "succeeded")["outputs"]["changed"], "yes");
        assert_eq!(cluster.first_log(run, "a").lines().count(), 2_001);
    });
}

#[test]
fn task_does_not_succeed_without_an_output_that_was_only_in_memory() {
    with_full_disk("", PRINT, |cluster, run, filler| {
        until(SOON, "the agent has read the lines", || {
            cluster.workers[0].log().contains("cannot write the task log").then_some(())
        });
        cluster.workers[0].terminate();
        fs::remove_file(filler).unwrap();
        cluster.workers[0].restart();
        cluster.ledger.release("go");
        let has_succeeded = cluster.client.await_end(run) == "succeeded";
        let has_output = cluster.client.task(run, "a")["outputs"]["changed"] == "yes";
        assert_eq!(has_succeeded, has_output, "{}", cluster.client.explain(run));
    });
}

#[test]
fn finished_task_waits_for_room_for_its_artifacts() {
    with_full_disk("artifacts: [rows],", "true", |cluster, run, filler| {
        cluster.ledger.release("go");
        thread::sleep(Duration::from_secs(2));
        fs::remove_file(filler).unwrap();
        assert_eq!(cluster.client.await_end(run), "succeeded", "{}", cluster.client.explain(run));
        assert_eq!(cluster.file(run, "artifacts/rows").text(), "1\n");
    });
}

#[test]
fn worker_restarts_on_a_full_disk_and_keeps_its_task() {
    with_full_disk("", "true", |cluster, run, filler| {
        cluster.workers[0].terminate();
        cluster.workers[0].restart();
        until(SOON, "the successor has a lease", || {
            let log = cluster.workers[0].log();
            log.rsplit_once("found the keeper")?.1.contains("resumed").then_some(())
        });
        fs::remove_file(filler).unwrap();
        cluster.ledger.release("go");
        assert_eq!(cluster.client.await_end(run), "succeeded", "{}", cluster.client.explain(run));
    });
}

#[test]
fn worker_works_although_its_own_log_cannot_be_written() {
    for format in ["--log-format=text", "--log-format=json"] {
        let (cluster, place) = (start(1), folder());
        let run = cluster.client.submit("  - {id: a, run: 'true'}\n");
        let mut worker = Command::new(binary());
        isolate(&mut worker, place.path()).current_dir(place.path()).env("QUORATE_LOG", "info");
        worker.args(["worker", "--ephemeral", "--idle-timeout=2s", format]);
        worker.arg(format!("--server={}", cluster.nodes[0].address()));
        let status = worker.stderr(fs::File::create("/dev/full").unwrap()).status().unwrap();
        assert!(status.success(), "{status}");
        assert_eq!(cluster.client.await_end(&run), "succeeded");
    }
}
