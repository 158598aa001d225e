//! Full disks: no data is lost, no node exits, and freeing space is enough to recover.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::thread;
use std::time::Duration;

use crate::harness::cluster::folder;
use crate::harness::disk::{Disk, allocate};
use crate::harness::{Cluster, Options, Request, Response, SOON, skip, skipped, until};
use crate::load::{StopOnDrop, submit_until_stopped};
use crate::tasks::{LONG_THEN_NEXT, SHORT};
use crate::verdict::{assert_history_valid, seen};

/// Free space that makes a 200 MB disk low but not full. The node's reserve also counts.
const LOW_BYTES_LEFT: u64 = 36 << 20;

/// Runs before and after each change.
const RUNS: usize = 5;

/// Nodes with a disk each.
struct DiskCluster {
    cluster: Cluster,
    disks: Vec<Disk>,
    _place: tempfile::TempDir,
}

impl DiskCluster {
    /// Starts `count` nodes and a standalone worker that uses none of their disks. Skips the test
    /// if disks are unavailable.
    fn start(count: usize) -> Option<Self> {
        let mut testbed = Self::start_with(count, false)?;
        testbed.cluster.start_worker("far", &["--slots", "4"]);
        Some(testbed)
    }

    /// Starts only the nodes, which run tasks if `workers` is set.
    fn start_with(count: usize, workers: bool) -> Option<Self> {
        Self::start_as(count, Options { workers, ..Options::with_short_lease() })
    }

    fn start_as(count: usize, options: Options) -> Option<Self> {
        let place = folder();
        let disk = |number| Disk::create(place.path(), &format!("disk{number}"));
        let disks: Vec<Disk> = match (0..count).map(disk).collect() {
            Ok(disks) => disks,
            Err(reason) => {
                skip(&reason);
                return None;
            }
        };
        let homes = disks.iter().map(|disk| disk.folder().join("data")).collect();
        let options = Options { homes, ..options };
        let cluster = Cluster::start(count, &options);
        Some(Self { cluster, disks, _place: place })
    }

    /// Fills a node's disk up to `bytes_left`. Returns the file to remove to free the space.
    fn fill(&self, node: usize, bytes_left: u64) -> PathBuf {
        let path = self.disks[node].folder().join("ballast");
        let wanted = self.disks[node].free_bytes().saturating_sub(bytes_left);
        let mut file = allocate(&path, wanted).expect("the disk is writable");
        let mut rest = wanted.saturating_sub(file.metadata().expect("the file exists").len());
        // Finish with small chunks to take the last blocks.
        for piece in [1 << 20, 4 << 10] {
            let bytes = vec![1; piece];
            while rest >= piece as u64 && file.write_all(&bytes).is_ok() {
                rest -= piece as u64;
            }
        }
        path
    }

    /// Fills a node's disk completely, including the reserve that the node releases.
    fn fill_up(&self, node: usize) -> PathBuf {
        let path = self.fill(node, 0);
        self.await_storage(node, "full");
        let mut file = fs::OpenOptions::new().append(true).open(&path).expect("the file exists");
        while file.write_all(&[1; 4 << 10]).is_ok() {}
        path
    }

    #[track_caller]
    fn await_storage(&self, node: usize, state: &str) {
        until(SOON, &format!("the disk of node{node} is {state}"), || {
            (self.cluster.view(node)?["storage"]["state"] == state).then_some(())
        });
    }

    /// Sends a GET to one specific node.
    #[track_caller]
    fn get(&self, node: usize, path: &str) -> Response {
        let response = self.cluster.nodes[node].send(&Request::get(path));
        let response = response.expect("the node answers");
        assert!(response.is_ok(), "{path}: {} {}", response.status, response.text());
        response
    }

    /// Asserts that a node rejects a submit because its disk is full.
    #[track_caller]
    fn assert_refused(&self, node: usize) {
        let to = self.cluster.nodes[node].address();
        let refused = self.cluster.client.submit_once(to, SHORT).expect("the node answers");
        assert_eq!((refused.status, refused.code().as_str()), (503, "disk-full"));
        assert_eq!(refused.header("retry-after"), Some("10"));
        assert!(
            refused.text().contains("free disk space"),
            "the error names the fix: {}",
            refused.text()
        );
    }

    /// The number of runs that one specific node lists.
    #[track_caller]
    fn runs_seen(&self, node: usize) -> usize {
        let runs = self.get(node, "/v1/runs").json();
        runs["items"].as_array().map_or(0, Vec::len)
    }

    #[track_caller]
    fn run_some(&self) {
        let client = &self.cluster.client;
        let runs: Vec<String> = (0..RUNS).map(|_| client.submit(SHORT)).collect();
        runs.iter().for_each(|run| assert_eq!(client.await_end(run), "succeeded"));
    }

    /// A node's applied index.
    fn applied(&self, node: usize) -> u64 {
        let view = until(SOON, "the node answers", || self.cluster.view(node));
        view["applied_index"].as_u64().expect("a number")
    }
}

fn free_space(ballast: &Path) {
    fs::remove_file(ballast).expect("the file exists");
}

#[test]
fn low_disk_rejects_new_runs_and_finishes_active_ones() {
    let Some(testbed) = DiskCluster::start(1) else { return skipped() };
    let client = &testbed.cluster.client;
    let (held, doomed) = (client.submit(LONG_THEN_NEXT), client.submit(LONG_THEN_NEXT));
    testbed.cluster.await_start(&held, "long");
    testbed.cluster.await_start(&doomed, "long");
    let ballast = testbed.fill(0, LOW_BYTES_LEFT);
    testbed.await_storage(0, "low");
    testbed.assert_refused(0);
    let metrics = testbed.get(0, "/metrics").text();
    assert!(metrics.contains("quorate_storage_state 1.0"), "{metrics}");
    assert!(metrics.contains("quorate_log_sync_seconds_count "), "{metrics}");

    let cancel = Request::post(format!("/v1/runs/{doomed}/cancel"));
    assert!(client.try_request(&cancel, SOON).expect("a cancel is accepted").is_ok());
    assert_eq!(client.await_end(&doomed), "cancelled");
    testbed.cluster.ledger.release("go");
    assert_eq!(client.await_end(&held), "succeeded", "reports and assignments are accepted");

    free_space(&ballast);
    testbed.await_storage(0, "ok");
    testbed.run_some();
    assert_history_valid(&testbed.cluster, vec![]);
}

#[test]
fn leader_with_full_disk_steps_down_serves_reads_and_recovers() {
    let Some(testbed) = DiskCluster::start(3) else { return skipped() };
    testbed.run_some();
    let old = testbed.cluster.await_leader();
    let ballast = testbed.fill_up(old);
    let new = testbed.cluster.await_leader_other_than(old);
    testbed.run_some();
    let behind = testbed.applied(old);
    assert!(behind < testbed.applied(new), "the node must not acknowledge entries it cannot store");
    assert_eq!(testbed.runs_seen(old), 2 * RUNS, "reads are forwarded to the leader");
    let stale = testbed.get(old, "/v1/runs?stale=true").json();
    assert_eq!(stale["items"].as_array().map(Vec::len), Some(RUNS), "stale reads use local state");

    free_space(&ballast);
    until(SOON, "the node catches up", || {
        (testbed.applied(old) >= testbed.applied(new)).then_some(())
    });
    testbed.run_some();
    let submits = seen("runs", testbed.cluster.client.acknowledged().len(), 3 * RUNS);
    assert_history_valid(&testbed.cluster, vec![submits]);
}

#[test]
fn follower_with_full_disk_disrupts_no_node() {
    let Some(mut testbed) = DiskCluster::start(3) else { return skipped() };
    let leader = testbed.cluster.await_leader();
    let follower = (leader + 1) % 3;
    let ballast = testbed.fill_up(follower);
    testbed.run_some();
    assert_eq!(testbed.cluster.leader(), Some(leader), "the leader is unchanged");
    // With no free space the node cannot start, but it starts as soon as space is freed.
    testbed.cluster.nodes[follower].kill();
    let log = testbed.cluster.nodes[follower].log_path();
    let freeing = thread::spawn(move || {
        until(SOON, "the node reports that it cannot start", || {
            fs::read_to_string(&log).ok()?.contains("cannot start: the disk is full").then_some(())
        });
        free_space(&ballast);
    });
    testbed.cluster.nodes[follower].restart();
    freeing.join().expect("the node reports the full disk before it starts");
    until(SOON, "the node catches up", || {
        (testbed.applied(follower) >= testbed.applied(leader)).then_some(())
    });
    assert_history_valid(&testbed.cluster, vec![]);
}

#[test]
fn single_node_with_full_disk_serves_reads_rejects_writes_and_recovers() {
    let Some(mut testbed) = DiskCluster::start(1) else { return skipped() };
    testbed.run_some();
    for restart in [false, true] {
        // The released reserve is also enough for a restart.
        let ballast = if restart { testbed.fill(0, 0) } else { testbed.fill_up(0) };
        if restart {
            testbed.await_storage(0, "full");
            testbed.cluster.nodes[0].kill();
            testbed.cluster.nodes[0].restart();
            testbed.await_storage(0, "full");
            testbed.cluster.await_voters(1);
        }
        testbed.assert_refused(0);
        assert!(testbed.runs_seen(0) >= RUNS);
        free_space(&ballast);
        testbed.await_storage(0, "ok");
        testbed.run_some();
    }
    assert_history_valid(&testbed.cluster, vec![]);
}

/// A worker with a full disk reports its running tasks from memory. New tasks go to other workers
/// until space is freed.
#[test]
fn worker_with_full_disk_reports_running_tasks_and_starts_none() {
    let Some(testbed) = DiskCluster::start_with(3, true) else { return skipped() };
    let client = &testbed.cluster.client;
    let leader = testbed.cluster.await_leader();
    let held = until(SOON, "a follower's worker has a task", || {
        let run = client.submit(LONG_THEN_NEXT);
        testbed.cluster.await_start(&run, "long");
        (testbed.cluster.worker_of(&run, "long") != leader).then_some(run)
    });
    let full = testbed.cluster.worker_of(&held, "long");
    let ballast = testbed.fill_up(full);
    until(SOON, "the worker detects the full disk", || {
        let metrics = testbed.get(full, "/metrics").text();
        metrics.contains("quorate_worker_disk_full 1.0").then_some(())
    });
    let of_full = client.task(&held, "long")["worker"].clone();
    let ran_on_full = |run: &String| {
        client.get(&format!("/v1/runs/{run}/tasks/short/attempts/1"))["worker"] == of_full
    };
    let submit_some = || -> Vec<String> {
        let runs: Vec<String> = (0..4 * RUNS).map(|_| client.submit(SHORT)).collect();
        runs.iter().for_each(|run| assert_eq!(client.await_end(run), "succeeded"));
        runs
    };
    assert!(!submit_some().iter().any(ran_on_full), "the full worker gets no tasks");
    testbed.cluster.ledger.release("go");
    assert_eq!(client.await_end(&held), "succeeded", "{}", client.explain(&held));
    assert_eq!(testbed.cluster.ledger.starts(&held, "long"), 1);

    free_space(&ballast);
    until(SOON, "the worker gets tasks again", || {
        submit_some().iter().any(ran_on_full).then_some(())
    });
    testbed.cluster.await_all_runs();
    assert_history_valid(&testbed.cluster, vec![]);
}

/// The disk fills completely and too fast for the node to reject new work first.
#[test]
fn disk_filling_under_load_loses_no_acknowledged_run() {
    let Some(testbed) = DiskCluster::start(3) else { return skipped() };
    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                submit_until_stopped(&testbed.cluster.client, || SHORT.to_owned(), &stop);
            });
        }
        let _stopping = StopOnDrop(&stop);
        for _ in 0..3 {
            let victim = testbed.cluster.await_leader();
            let ballast = testbed.fill_up(victim);
            testbed.cluster.await_leader_other_than(victim);
            free_space(&ballast);
            testbed.await_storage(victim, "ok");
        }
        until(SOON, "enough runs are acknowledged", || {
            (testbed.cluster.client.acknowledged().len() >= 20).then_some(())
        });
    });
    testbed.cluster.await_all_runs();
    testbed.cluster.await_voters(3);
    let submits = seen("runs", testbed.cluster.client.acknowledged().len(), 20);
    assert_history_valid(&testbed.cluster, vec![submits]);
}

/// The leader's disk fills first, so it may hand over to a node that is about to be full too.
#[test]
#[ignore = "long"]
fn disks_that_fill_on_all_nodes_kill_no_task() {
    let options = Options { workers: false, lease: "8s", ..Options::default() };
    let Some(mut testbed) = DiskCluster::start_as(3, options) else { return skipped() };
    testbed.cluster.start_worker("far", &[]);
    let run = testbed.cluster.client.submit(LONG_THEN_NEXT);
    testbed.cluster.await_start(&run, "long");
    let leader = testbed.cluster.await_leader();
    let ballasts = thread::scope(|scope| {
        let testbed = &testbed;
        let filling =
            [0, 1, 2].map(|step| scope.spawn(move || testbed.fill_up((leader + step) % 3)));
        filling.map(|thread| thread.join().expect("the disk fills"))
    });
    thread::sleep(Duration::from_secs(9));
    // Full nodes must also be able to replace their leader.
    let leader = testbed.cluster.await_leader();
    testbed.cluster.nodes[leader].freeze();
    thread::sleep(Duration::from_secs(3));
    testbed.cluster.nodes[leader].kill();
    thread::sleep(Duration::from_secs(7));
    ballasts.iter().for_each(|ballast| free_space(ballast));
    testbed.cluster.nodes[leader].restart();
    testbed.cluster.ledger.release("go");
    assert_eq!(testbed.cluster.client.await_end(&run), "succeeded");
    assert_eq!(testbed.cluster.ledger.starts(&run, "long"), 1);
    assert_history_valid(&testbed.cluster, vec![]);
}
