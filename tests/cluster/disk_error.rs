//! Disk errors: a node logs the first failure, acknowledges nothing more, and exits.

use std::fs;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::AtomicBool;
use std::thread;

use crate::harness::wait::within;
use crate::harness::{Cluster, Options, SOON, skip, until};
use crate::load::{StopOnDrop, submit_until_stopped};
use crate::tasks::SHORT;
use crate::verdict::{assert_history_valid, seen};

/// Exit code of a node whose storage failed. See `quorate help exit-codes`.
const STORAGE_FAILED: i32 = 10;

/// Submits before each failure. A failure without work in flight would prove nothing.
const SUBMITS_BETWEEN: usize = 5;

/// Traces a process's fsyncs with `strace` and makes one of them fail.
#[derive(Debug)]
struct Tracer {
    strace: Child,
    log: PathBuf,
}

impl Tracer {
    /// Makes only the `number`-th `call` from now fail.
    fn fail(pid: u32, call: &str, number: usize, log: PathBuf) -> Result<Self, String> {
        let strace = Command::new("strace")
            .args(["-f", "-qq", "-y", "-e", "trace=fsync,fdatasync,sync_file_range"])
            .args(["-e", &format!("inject={call}:error=EIO:when={number}")])
            .args(["-p", &pid.to_string(), "-o"])
            .arg(&log)
            .stdin(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .map_err(|error| format!("strace: {error}"))?;
        let mut tracer = Self { strace, log };
        // strace attaches to the threads one by one, and any of them may sync.
        let is_untraced = |thread: fs::DirEntry| {
            let status = fs::read_to_string(thread.path().join("status")).unwrap_or_default();
            status.lines().any(|line| line == "TracerPid:\t0")
        };
        let attached = within(SOON, || {
            let ended = tracer.strace.try_wait().ok().flatten().is_some();
            let threads = fs::read_dir(format!("/proc/{pid}/task"));
            let is_traced = threads.is_ok_and(|threads| !threads.flatten().any(is_untraced));
            // Under load, the call can fail and end the process before any poll sees it traced.
            let log = fs::read_to_string(&tracer.log).unwrap_or_default();
            let has_attached = is_traced || log.contains("(INJECTED)");
            (ended || has_attached).then_some(has_attached)
        });
        if attached == Some(true) { Ok(tracer) } else { Err("strace cannot trace here".into()) }
    }

    /// Waits for the process to exit and returns the calls made after the failed one.
    fn after_the_failure(mut self) -> Vec<String> {
        drop(self.strace.wait());
        let text = fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<String> = text.lines().map(str::to_owned).collect();
        let failed = lines.iter().position(|line| line.contains("(INJECTED)"));
        let failed = failed.expect("a sync failed");
        lines[failed + 1..].to_vec()
    }
}

impl Drop for Tracer {
    fn drop(&mut self) {
        drop(self.strace.kill());
        drop(self.strace.wait());
    }
}

/// Fails the `number`-th fsync of the leader's log under load.
fn break_leader(cluster: &mut Cluster, number: usize) -> Result<(), String> {
    let acknowledged = || cluster.client.acknowledged().len();
    let enough = acknowledged() + SUBMITS_BETWEEN;
    until(SOON, "submits are acknowledged", || (acknowledged() >= enough).then_some(()));
    let victim = cluster.await_leader();
    let pid = cluster.nodes[victim].pid().expect("the process is running");
    let log = cluster.folder().join(format!("strace{number}"));
    let before = cluster.nodes[victim].log().len();
    let tracer = Tracer::fail(pid, "fdatasync", number, log)?;
    let status = cluster.nodes[victim].exited(SOON).expect("the node exits");
    assert_eq!(status.code(), Some(STORAGE_FAILED), "{status}");
    let message = cluster.nodes[victim].log().split_off(before);
    assert!(message.contains(": storage failed") && message.contains("wal failed"), "{message}");

    let after = tracer.after_the_failure();
    let is_retry = |line: &&String| line.contains("sync(") && line.contains(".wal");
    let synced: Vec<&String> = after.iter().filter(is_retry).collect();
    assert!(synced.is_empty(), "a failed fsync must not be retried: {synced:?}");

    let leader = cluster.await_leader_other_than(victim);
    assert_ne!(leader, victim);
    cluster.nodes[victim].restart();
    cluster.await_voters(3);
    Ok(())
}

#[test]
fn node_exits_on_failed_fsync_and_cluster_continues() {
    let mut cluster = Cluster::start(3, &Options { workers: false, ..Options::with_short_lease() });
    cluster.start_worker("far", &["--slots", "4"]);
    let client = cluster.client.clone();
    let stop = AtomicBool::new(false);
    let broken = thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| submit_until_stopped(&client, || SHORT.to_owned(), &stop));
        }
        let _stopping = StopOnDrop(&stop);
        [1, 2, 7].into_iter().try_for_each(|number| break_leader(&mut cluster, number))
    });
    if let Err(reason) = broken {
        return skip(&reason);
    }
    cluster.await_all_runs();
    let submits = seen("runs", client.acknowledged().len(), 3 * SUBMITS_BETWEEN);
    assert_history_valid(&cluster, vec![submits]);
}

/// A single node has no peer to take over. It must not acknowledge a write that is not durable.
#[test]
fn single_node_acknowledges_nothing_after_failed_fsync() {
    let mut cluster = Cluster::start(1, &Options::with_short_lease());
    assert_eq!(cluster.client.await_end(&cluster.client.submit(SHORT)), "succeeded");
    let pid = cluster.nodes[0].pid().expect("the process is running");
    let log = cluster.folder().join("strace");
    let _tracer = match Tracer::fail(pid, "fdatasync", 1, log) {
        Ok(tracer) => tracer,
        Err(reason) => return skip(&reason),
    };
    let address = cluster.nodes[0].address();
    let response = cluster.client.submit_once(address, SHORT);
    assert!(
        !response.is_ok_and(|response| response.is_ok()),
        "acknowledged a write that was not durable"
    );
    let status = cluster.nodes[0].exited(SOON).expect("the node exits");
    assert_eq!(status.code(), Some(STORAGE_FAILED), "{status}");
    cluster.nodes[0].restart();
    cluster.await_voters(1);
    until(SOON, "the node accepts submits again", || {
        cluster
            .client
            .submit_once(address, SHORT)
            .is_ok_and(|response| response.is_ok())
            .then_some(())
    });
    cluster.await_all_runs();
    assert_history_valid(&cluster, vec![]);
}
