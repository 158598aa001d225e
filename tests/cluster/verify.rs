//! Tests of `quorate verify`, and helpers that run it on test clusters.

use std::path::Path;
use std::process::Output;

use quorate_test_support::user::User;
use serde_json::Value;

use crate::harness::node::Process;
use crate::harness::{Cluster, Options};
use crate::tasks::{SHORT, chain, failing};
use crate::verdict::assert_history_valid;

/// The results of `quorate verify` on a cluster.
#[derive(Debug, Default)]
pub(crate) struct VerifyResults {
    /// The number of checks that passed.
    pub(crate) passed: usize,
    /// The output of failed checks, including logs that cannot be replayed.
    pub(crate) failures: Vec<String>,
    /// Rejected commands from superseded attempts: the highest count in any node's log.
    pub(crate) superseded: u64,
}

/// Exit code of a comparison that could not read all servers at the same entry.
const TOO_LITTLE_SEEN: i32 = 2;

/// Compares the servers' states, then kills the servers and replays each data directory.
pub(crate) fn verify(cluster: &mut Cluster) -> VerifyResults {
    let servers: Vec<String> =
        cluster.nodes.iter().map(|node| format!("http://{}", node.address())).collect();
    let mut results = VerifyResults::default();
    let replicas = run(&["--server", &servers.join(",")]);
    match replicas.status.code() {
        Some(0) => results.passed += 1,
        Some(TOO_LITTLE_SEEN) => {}
        _ => results.failures.push(format!("verify of replicas: {}", text(&replicas))),
    }
    for node in &mut cluster.nodes {
        node.power_off();
        let log = verify_data(&node.setup.home, &["-o", "json"]);
        if !log.status.success() {
            results.failures.push(format!("verify of {}: {}", node.setup.name, text(&log)));
            continue;
        }
        results.passed += 1;
        let superseded =
            report(&log)["log"]["superseded"].as_u64().expect("the counter is a number");
        results.superseded = results.superseded.max(superseded);
    }
    results
}

/// Kills a node, asserts that its log verifies, and returns the log's statistics.
#[track_caller]
pub(crate) fn log_of(node: &mut Process) -> Value {
    node.power_off();
    let mut summary = report(&verify_data(&node.setup.home, &["-o", "json"]));
    assert_eq!(summary["verdict"], "proven", "{summary:#}");
    summary["log"].take()
}

fn verify_data(home: &Path, more: &[&str]) -> Output {
    let home = home.to_str().expect("test paths are UTF-8");
    run(&[&["--data", home], more].concat())
}

fn run(arguments: &[&str]) -> Output {
    let user = User::new();
    let mut command = user.command("quorate verify");
    command.args(arguments).env("NO_COLOR", "1");
    command.output().expect("quorate runs")
}

fn text(output: &Output) -> String {
    let [out, err] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    format!("{out}{err}")
}

#[track_caller]
fn report(output: &Output) -> Value {
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{}", text(output)))
}

#[test]
fn verify_passes_after_a_leader_failure() {
    let mut cluster = Cluster::start(3, &Options::with_short_lease());
    let runs: Vec<String> = (0..5)
        .flat_map(|_| [chain(3, 2), failing("flaky", &[], 1, 2), SHORT.to_owned()])
        .map(|tasks| cluster.client.submit(&tasks))
        .collect();
    let leader = cluster.await_leader();
    cluster.nodes[leader].power_off();
    cluster.nodes[leader].restart();
    runs.iter().for_each(|run| assert_eq!(cluster.client.await_end(run), "succeeded"));
    cluster.await_voters(3);
    assert_history_valid(&cluster, vec![]);

    let in_use = verify_data(&cluster.nodes[0].setup.home, &[]);
    assert_eq!(in_use.status.code(), Some(2), "{}", text(&in_use));
    assert!(text(&in_use).contains("--server"), "{}", text(&in_use));
    let results = verify(&mut cluster);
    assert_eq!((results.failures, results.passed), (Vec::new(), 4));

    let home = cluster.nodes[0].setup.home.clone();
    let whole = report(&verify_data(&home, &["-o", "json"]));
    let log = &whole["log"];
    assert_eq!(whole["verdict"], "proven");
    // Five runs each with at least 3, 2 and 1 attempts.
    assert!(log["assignments"].as_u64() >= Some(30), "{log:#}");
    assert!(log["ends"].as_u64() >= log["assignments"].as_u64(), "{log:#}");
    assert_eq!(log["runs_ended"], 15);
    let last = log["last"].as_u64().expect("a number");
    let from = (last - 1).to_string();
    let rest = report(&verify_data(&home, &["-o", "json", "--from", &from]));
    assert_eq!((&rest["log"]["entries"], &rest["log"]["hash"]), (&1.into(), &log["hash"]));
    // Verification does not modify the data, so the nodes restart.
    cluster.nodes.iter_mut().for_each(|node| node.restart());
    cluster.await_voters(3);
}

#[test]
fn verify_rejects_a_corrupt_log() {
    let mut cluster = Cluster::start(1, &Options::with_short_lease());
    let runs: Vec<String> = (0..5).map(|_| cluster.client.submit(SHORT)).collect();
    runs.iter().for_each(|run| assert_eq!(cluster.client.await_end(run), "succeeded"));
    cluster.nodes[0].power_off();
    let home = cluster.nodes[0].setup.home.clone();
    let segments = std::fs::read_dir(home.join("wal")).expect("the WAL directory exists");
    let segment = segments.map(|entry| entry.expect("the file exists").path());
    let segment = segment.min().expect("the log has a segment");
    let mut bytes = std::fs::read(&segment).expect("the file is readable");
    let written = bytes.iter().rposition(|byte| *byte != 0).expect("the segment is not empty");
    bytes[written / 2] ^= 1;
    std::fs::write(&segment, bytes).expect("the file is writable");
    let output = verify_data(&home, &[]);
    assert_eq!(output.status.code(), Some(2), "{}", text(&output));
    assert!(text(&output).contains("corrupt at byte"), "{}", text(&output));
}
