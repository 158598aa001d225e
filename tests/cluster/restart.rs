//! Nodes that die or freeze while running tasks, and then return.

use std::thread;
use std::time::Duration;

use crate::harness::seed::Seed;
use crate::harness::{Cluster, Options, SOON, until};
use crate::tasks::{LONG_THEN_NEXT, chain, continue_then_next, failing};
use crate::verdict::{assert_history_valid, assert_history_valid_with_losses};

/// T12: all nodes are killed at once and restart in any order.
#[test]
fn cluster_recovers_from_full_outage_in_any_restart_order() {
    let mut seed = Seed::choose();
    let mut cluster = Cluster::start(3, &Options::with_short_lease());
    cluster.start_worker("far", &["--slots", "4"]);
    let mut runs = Vec::new();
    for round in 0..3 {
        runs.extend((0..4).map(|_| cluster.client.submit(&chain(4, 15))));
        runs.push(cluster.client.submit(&failing("flaky", &[], 1, 2)));
        cluster.await_start(&runs[round * 5], "t0");
        // The worker starts last in the first round. Later it starts first, with no server up.
        let mut order = seed.shuffled(&[0, 1, 2]);
        order.insert(if round == 0 { 3 } else { 0 }, 3);
        cluster.nodes.iter_mut().for_each(|node| node.power_off());
        cluster.workers[0].power_off();
        for process in order {
            match process {
                3 => cluster.workers[0].restart(),
                node => cluster.nodes[node].restart(),
            }
        }
        cluster.await_voters(3);
    }
    for run in &runs {
        assert_eq!(cluster.client.await_end(run), "succeeded", "{}", seed.repeat());
    }
    assert_history_valid_with_losses(&cluster, vec![], 1);
}

/// `on_master_loss: continue`: all nodes are down for longer than the lease. The task with this
/// setting keeps running, and the task without it is killed.
#[test]
fn continue_task_survives_the_loss_of_all_nodes() {
    let mut cluster = Cluster::start(3, &Options::with_short_lease());
    let [lasting, leased] = [&continue_then_next(), LONG_THEN_NEXT].map(|workflow| {
        let run = cluster.client.submit(workflow);
        cluster.await_start(&run, "long");
        run
    });
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    // Both tasks write heartbeats while they run.
    until(SOON, "only the continue task is running", || {
        let lines = cluster.ledger.lines();
        (lines.iter().rev().take_while(|line| line.run != leased).count() > 30).then_some(())
    });
    cluster.nodes.iter_mut().for_each(|node| node.restart());
    cluster.ledger.release("go");
    for (run, starts) in [(&lasting, 1), (&leased, 2)] {
        assert_eq!(cluster.client.await_end(run), "succeeded");
        assert_eq!(cluster.ledger.starts(run, "long"), starts);
    }
    assert_history_valid_with_losses(&cluster, vec![], 1);
}

/// T15: a node dies and restarts at the same address within its lease. Its task keeps running and
/// is not restarted.
#[test]
fn node_restarted_within_its_lease_keeps_its_task() {
    let options = Options::default();
    let mut cluster = Cluster::start(3, &options);
    let run = cluster.client.submit(LONG_THEN_NEXT);
    cluster.await_start(&run, "long");
    let holder = cluster.worker_of(&run, "long");
    let address = cluster.nodes[holder].address();
    cluster.nodes[holder].kill();
    cluster.nodes[holder].restart();
    assert_eq!(cluster.nodes[holder].address(), address);
    cluster.ledger.release("go");
    assert_eq!(cluster.client.await_end(&run), "succeeded");
    assert_eq!(cluster.ledger.starts(&run, "long"), 1);
    assert!(cluster.nodes[holder].is_serving());
    cluster.await_voters(3);
    assert_history_valid(&cluster, vec![]);
}

/// T8: a node that is silent for less than its lease keeps its task.
#[test]
fn node_silent_for_less_than_its_lease_keeps_its_task() {
    let options = Options { lease: "32s", ..Options::default() };
    let mut cluster = Cluster::start(3, &options);
    let run = cluster.client.submit(LONG_THEN_NEXT);
    cluster.await_start(&run, "long");
    let holder = cluster.worker_of(&run, "long");
    cluster.nodes[holder].freeze();
    // The freeze is the fault. It spans one renewal: they are sent every 8 s, and tasks are stopped
    // 24 s after the last one.
    thread::sleep(Duration::from_secs(9));
    cluster.nodes[holder].thaw();
    cluster.ledger.release("go");
    assert_eq!(cluster.client.await_end(&run), "succeeded");
    assert_eq!(cluster.ledger.starts(&run, "long"), 1);
    cluster.await_voters(3);
    assert_history_valid(&cluster, vec![]);
}

/// Part of T7: a dead worker's processes are killed before its task restarts elsewhere.
#[test]
fn task_restarts_elsewhere_only_after_dead_worker_lease_ends() {
    let mut cluster = Cluster::start(3, &Options::with_short_lease());
    let run = cluster.client.submit(LONG_THEN_NEXT);
    cluster.await_start(&run, "long");
    let holder = cluster.worker_of(&run, "long");
    cluster.nodes[holder].kill();
    until(SOON, "the task restarts elsewhere", || {
        (cluster.ledger.starts(&run, "long") > 1).then_some(())
    });
    cluster.ledger.release("go");
    assert_eq!(cluster.client.await_end(&run), "succeeded");
    cluster.nodes[holder].restart();
    cluster.await_voters(3);
    assert_history_valid_with_losses(&cluster, vec![], 1);
}

/// A worker that is frozen past its lease finds its task reassigned when it resumes.
#[test]
fn worker_frozen_past_its_lease_loses_its_task() {
    let mut cluster = Cluster::start(3, &Options::with_short_lease());
    let run = cluster.client.submit(LONG_THEN_NEXT);
    cluster.await_start(&run, "long");
    let holder = cluster.worker_of(&run, "long");
    cluster.nodes[holder].freeze();
    until(SOON, "the task restarts elsewhere", || {
        (cluster.ledger.starts(&run, "long") > 1).then_some(())
    });
    cluster.nodes[holder].thaw();
    cluster.ledger.release("go");
    assert_eq!(cluster.client.await_end(&run), "succeeded");
    cluster.await_voters(3);
    assert_history_valid_with_losses(&cluster, vec![], 1);
}
