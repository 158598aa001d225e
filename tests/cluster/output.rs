//! T38: a task's logs and artifacts outlive the worker that ran it.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Seek as _, SeekFrom, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver};
use std::thread;

use crate::harness::{Cluster, Options, Request, SOON, until};

/// A task that prints and leaves a file, and one that does neither.
const TASKS: &str = "
  - id: talks
    run: |
      seq 50000
      echo report > report.txt
    artifacts: [report.txt]
  - id: is_silent
    run: 'true'
";

#[test]
fn logs_and_artifacts_are_readable_from_every_node_after_worker_dies() {
    let options = Options { workers: false, ..Options::with_short_lease() };
    let mut cluster = Cluster::start(3, &options);
    cluster.start_worker("far", &[]);
    let run = cluster.client.submit(TASKS);
    assert_eq!(cluster.client.await_end(&run), "succeeded");
    let copies = |node: usize| cluster.nodes[node].setup.home.join("copies").join(&run);
    let marker = cluster.workers[0].setup.home.join("attempts").join(&run).join("0-1/copied");
    // A node's pack proves too little, because a repair may have fetched only the artifacts.
    let is_copied =
        || (marker.exists() && (0..3).any(|it| copies(it).join("nothing").exists())).then_some(());
    until(SOON, "another node has a copy", is_copied);
    cluster.workers[0].power_off();
    let expected: String = (1..=50_000).map(|number| format!("{number}\n")).collect();
    for node in &cluster.nodes {
        let get = |path: &str| {
            let request = Request::get(format!("/v1/runs/{run}/{path}"));
            let response = node.send(&request).expect("the node answers");
            assert!(response.is_ok(), "{path}: {} {}", response.status, response.text());
            response.text()
        };
        assert!(get("tasks/talks/attempts/1/log") == expected, "all lines");
        assert_eq!(get("tasks/talks/attempts/1/log?tail=1"), "50000\n");
        assert_eq!(get("tasks/is_silent/attempts/1/log"), "");
        assert_eq!(get("artifacts/report.txt"), "report\n");
    }

    // With no copy left, the log is reported as lost once its worker is gone.
    let log = Request::get(format!("/v1/runs/{run}/tasks/talks/attempts/1/log"));
    let message = until(SOON, "the worker is declared gone", || {
        // A repair that is in progress can still add a copy.
        (0..3).for_each(|node| drop(std::fs::remove_dir_all(copies(node))));
        let response = cluster.nodes[0].send(&log).expect("the node answers");
        (response.status == 404).then(|| response.text())
    });
    assert!(message.contains("is gone, and no reachable node has a copy"), "{message}");
}

/// Follows a log through a node and streams its lines.
fn follow(node: SocketAddr, path: &str) -> Receiver<String> {
    let mut stream = TcpStream::connect(node).expect("the node listens");
    stream.set_read_timeout(Some(SOON)).expect("the timeout is not zero");
    // HTTP/1.0 responses are not chunked.
    write!(stream, "GET {path}?follow=true HTTP/1.0\r\nhost: {node}\r\n\r\n")
        .expect("the request is sent");
    let (sender, lines) = mpsc::channel();
    thread::spawn(move || {
        let lines = BufReader::new(stream).lines().map_while(Result::ok);
        // The receiver is gone if the test has failed.
        lines.skip_while(|line| !line.is_empty()).skip(1).for_each(|line| drop(sender.send(line)));
    });
    lines
}

#[test]
fn log_can_be_followed_through_every_node() {
    let mut cluster = Cluster::start(3, &Options { workers: false, ..Options::default() });
    cluster.start_worker("far", &[]);
    let script = "echo first; until [ -e $PROOF/go ]; do sleep 0.05; done; echo last";
    let run = cluster.client.submit(&format!("  - {{id: talks, run: '{script}'}}\n"));
    until(SOON, "the task is running", || {
        (cluster.client.task(&run, "talks")["state"] == "running").then_some(())
    });
    let path = format!("/v1/runs/{run}/tasks/talks/attempts/1/log");
    let logs: Vec<_> = cluster.nodes.iter().map(|node| follow(node.address(), &path)).collect();
    for log in &logs {
        assert_eq!(log.recv_timeout(SOON).as_deref(), Ok("first"));
    }
    assert_eq!(cluster.client.task(&run, "talks")["state"], "running");
    cluster.ledger.release("go");
    for log in logs {
        assert_eq!(log.iter().collect::<Vec<_>>(), ["last"], "the stream ends after the last line");
    }
}

/// The size of a large log, and the file reads and memory allowed for serving a range of it.
const LARGE_BYTES: u64 = 1 << 30;
const RANGE_READ_BYTES_MAX: u64 = LARGE_BYTES / 100;
const RANGE_MEMORY_KIB_MAX: u64 = 20 * 1024;

/// Requests per measurement.
const RANGES: u64 = 40;

/// Finds the only log under a directory.
fn find_log(folder: &Path) -> Option<PathBuf> {
    let entries = fs::read_dir(folder).ok()?.flatten().map(|entry| entry.path());
    let (folders, files): (Vec<_>, Vec<_>) = entries.partition(|path| path.is_dir());
    let is_log = |path: &PathBuf| path.file_name().is_some_and(|name| name == "log");
    files.into_iter().find(is_log).or_else(|| folders.iter().find_map(|folder| find_log(folder)))
}

/// The peak resident memory of a process.
fn memory_kib_max(process: u32) -> u64 {
    let status =
        fs::read_to_string(format!("/proc/{process}/status")).expect("the process is running");
    let line =
        status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("status has VmHWM");
    line.trim_end_matches("kB").trim().parse().expect("a number")
}

/// The bytes that a process has read so far.
fn bytes_read(process: u32) -> u64 {
    let io = fs::read_to_string(format!("/proc/{process}/io")).expect("the process is running");
    let line = io.lines().find_map(|line| line.strip_prefix("rchar:")).expect("io has rchar");
    line.trim().parse().expect("a number")
}

#[test]
fn large_log_range_is_served_with_few_reads_and_little_memory() {
    let cluster = Cluster::start(1, &Options::default());
    let script = "echo hi; until [ -e $PROOF/go ]; do sleep 0.05; done";
    let run = cluster.client.submit(&format!("  - {{id: talks, run: '{script}'}}\n"));
    let node = &cluster.nodes[0];
    let log = until(SOON, "the task has printed", || {
        let log = find_log(&node.setup.home.join("worker/attempts").join(&run))?;
        (log.metadata().ok()?.len() > 0).then_some(log)
    });
    let line =
        "2026-11-20T09:30:00.000Z stdout F a line of a task that prints more than it should\n";
    let block = line.repeat((1 << 20) / line.len());
    let mut file = File::create(log).expect("the file can be written");
    // Only the ends hold lines. The hole between them costs nothing to write.
    for offset in [0, LARGE_BYTES] {
        file.seek(SeekFrom::Start(offset)).expect("the file is seekable");
        file.write_all(block.as_bytes()).expect("the disk has space");
    }
    drop(file);
    // The checksum is computed when the task ends.
    cluster.ledger.release("go");
    assert_eq!(cluster.client.await_end(&run), "succeeded");

    let path = format!("/v1/runs/{run}/tasks/talks/attempts/1/log");
    let process = node.pid().expect("the process is running");
    let before = memory_kib_max(process);
    let measure = |what: &str, bytes: usize, request: &dyn Fn(u64) -> Request| {
        let read_before = bytes_read(process);
        for number in 0..RANGES {
            let response = node.send(&request(number)).expect("the node answers");
            assert!(response.is_ok() && response.body.len() == bytes, "{response:?}");
        }
        let read = (bytes_read(process) - read_before) / RANGES;
        assert!(read < RANGE_READ_BYTES_MAX, "{what}: {read} bytes read per request");
    };
    measure("64 KiB", 64 * 1024, &|number| {
        let from = number * (LARGE_BYTES / RANGES);
        let range = format!("bytes={from}-{}", from + 64 * 1024 - 1);
        Request::get(format!("{path}?format=raw")).header("range", range)
    });
    let text = line.len() - "2026-11-20T09:30:00.000Z stdout F ".len();
    measure("the last 100 lines", 100 * text, &|_| Request::get(format!("{path}?tail=100")));
    let grown = memory_kib_max(process) - before;
    assert!(grown < RANGE_MEMORY_KIB_MAX, "{grown} KiB more");
}
