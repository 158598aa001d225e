//! Leader failover at the worst moments.
//!
//! Covers failure scenarios T3, T9, T10 and T13 with real processes. Deterministic tests cover the
//! rest: the worker's tests for T4, T5 (duplicate start orders) and T11 (late messages), and the
//! model's golden scripts for T11 and T35 (ending another worker's lease).

use std::sync::atomic::AtomicBool;
use std::thread;
use std::time::{Duration, Instant};

use crate::harness::seed::Seed;
use crate::harness::{Cluster, Options, short_or_long};
use crate::load::{StopOnDrop, submit_until_stopped};
use crate::tasks::{LONG_THEN_NEXT, SHORT, chain, task};
use crate::verdict::{assert_history_valid, seen};

/// How long to keep killing nodes, in seconds. Set by `scripts/chaos --kills`.
const SECONDS: &str = "QUORATE_TESTS_KILLS_SECONDS";
const SECONDS_DEFAULT: u64 = 10;
const SECONDS_LONG: u64 = 30;

const KILL_EVERY: Duration = Duration::from_secs(2);

/// Clients that each keep one run active.
const CLIENTS: usize = 20;

/// Starts three servers and a standalone worker. The worker is never killed, so no task may start
/// twice.
fn start() -> Cluster {
    // Leases are not renewed during elections, so allow for several in a row on a busy machine.
    let options = Options { lease: "20s", workers: false, ..Options::default() };
    let mut cluster = Cluster::start(3, &options);
    cluster.start_worker("far", &["--slots", "8"]);
    cluster
}

#[track_caller]
fn assert_each_started_once(cluster: &Cluster) {
    for run in cluster.runs() {
        for (id, task) in &run.tasks {
            assert_eq!(task.attempts.len(), 1, "{id}: {:?}", task.attempts);
            assert_eq!(cluster.ledger.starts(&run.id, id), 1, "{id} of {}", run.id);
        }
    }
}

/// T3: the leader dies between assigning a task and dispatching it.
#[test]
fn task_assigned_by_a_dying_leader_starts_once() {
    let mut cluster = start();
    let mut changes = 0;
    for _ in 0..5 {
        let leader = cluster.await_leader();
        let run = cluster.client.submit(&chain(2, 0));
        cluster.nodes[leader].kill();
        changes += usize::from(cluster.await_leader_other_than(leader) != leader);
        assert_eq!(cluster.client.await_end(&run), "succeeded");
        cluster.nodes[leader].restart();
        cluster.await_voters(3);
    }
    assert_each_started_once(&cluster);
    assert_history_valid(&cluster, vec![seen("leader changes", changes, 5)]);
}

/// T9: the leader dies while a task is running.
#[test]
fn running_task_survives_leader_failure() {
    let mut cluster = start();
    let run = cluster.client.submit(LONG_THEN_NEXT);
    cluster.await_start(&run, "long");
    let old = cluster.await_leader();
    cluster.nodes[old].kill();
    let new = cluster.await_leader_other_than(old);
    cluster.ledger.release("go");
    assert_eq!(cluster.client.await_end(&run), "succeeded");
    assert_each_started_once(&cluster);
    cluster.nodes[old].restart();
    cluster.await_voters(3);
    assert_history_valid(&cluster, vec![seen("leader changes", usize::from(new != old), 1)]);
}

/// T10: a task finishes while there is no leader.
#[test]
fn result_during_an_election_is_recorded_once() {
    let mut cluster = start();
    let runs: Vec<String> = (0..4).map(|_| cluster.client.submit(LONG_THEN_NEXT)).collect();
    runs.iter().for_each(|run| cluster.await_start(run, "long"));
    let old = cluster.await_leader();
    cluster.nodes[old].kill();
    // Release now: the election takes hundreds of milliseconds, and the tasks only tens.
    cluster.ledger.release("go");
    let new = cluster.await_leader_other_than(old);
    for run in &runs {
        assert_eq!(cluster.client.await_end(run), "succeeded");
    }
    assert_each_started_once(&cluster);
    cluster.nodes[old].restart();
    cluster.await_voters(3);
    assert_history_valid(&cluster, vec![seen("leader changes", usize::from(new != old), 1)]);
}

/// T13: each new leader is killed in turn.
#[test]
fn repeated_leader_failures_restart_no_task() {
    let mut cluster = start();
    let long = cluster.client.submit(LONG_THEN_NEXT);
    cluster.await_start(&long, "long");
    let runs: Vec<String> = (0..3).map(|_| cluster.client.submit(&chain(6, 20))).collect();
    let mut dead: Option<usize> = None;
    let mut changes = 0;
    for _ in 0..6 {
        let leader = match dead {
            None => cluster.await_leader(),
            Some(dead) => cluster.await_leader_other_than(dead),
        };
        changes += usize::from(dead.is_some());
        // The previous victim restarts only now, during the next failover.
        cluster.nodes[leader].kill();
        if let Some(dead) = dead.replace(leader) {
            cluster.nodes[dead].restart();
        }
    }
    if let Some(dead) = dead {
        cluster.nodes[dead].restart();
    }
    cluster.ledger.release("go");
    for run in runs.iter().chain([&long]) {
        assert_eq!(cluster.client.await_end(run), "succeeded");
    }
    cluster.await_voters(3);
    assert_each_started_once(&cluster);
    assert_history_valid(&cluster, vec![seen("leader changes", changes, 5)]);
}

/// A leader transfers leadership on SIGTERM, which avoids an election timeout.
#[test]
fn leader_transfers_leadership_on_shutdown() {
    let mut cluster = start();
    let old = cluster.await_leader();
    let run = cluster.client.submit(&task("steady", &[], 50));
    cluster.await_start(&run, "steady");
    let status = cluster.nodes[old].terminate();
    assert!(status.success(), "{status}");
    cluster.await_leader_other_than(old);
    let after = cluster.client.submit(SHORT);
    for run in [&run, &after] {
        assert_eq!(cluster.client.await_end(run), "succeeded");
    }
    assert_each_started_once(&cluster);
    cluster.nodes[old].restart();
    cluster.await_voters(3);
    assert_history_valid(&cluster, vec![]);
}

/// A random node is killed every two seconds while twenty clients each keep one run active.
#[test]
fn killing_a_node_every_two_seconds_loses_and_duplicates_nothing() {
    let configured = std::env::var(SECONDS).ok().and_then(|text| text.parse().ok());
    let usual = short_or_long(SECONDS_DEFAULT, SECONDS_LONG);
    let seconds = configured.unwrap_or(usual);
    let mut cluster = Cluster::start(3, &Options::with_short_lease());
    let (mut rng, stop) = (Seed::new(seconds), AtomicBool::new(false));
    let Cluster { nodes, client, .. } = &mut cluster;
    let client = &*client;
    thread::scope(|scope| {
        let stop = StopOnDrop(&stop);
        for length in (0..CLIENTS).map(|number| 2 + number % 4) {
            scope.spawn(move || submit_until_stopped(client, || chain(length, 3), stop.0));
        }
        for beat in 1..=seconds / KILL_EVERY.as_secs() {
            let begun = Instant::now();
            let node = &mut nodes[rng.below(3)];
            node.kill();
            // Sometimes the next node dies before this one has rejoined.
            thread::sleep(KILL_EVERY / if beat % 4 == 0 { 1 } else { 2 });
            node.restart();
            thread::sleep(KILL_EVERY.saturating_sub(begun.elapsed()));
        }
    });
    cluster.await_voters(3);
    cluster.await_all_runs();
    let runs = cluster.runs().len();
    assert_history_valid(&cluster, vec![seen("runs", runs, CLIENTS)]);
}
