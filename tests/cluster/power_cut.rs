//! Power loss: acknowledged writes are durable, and no node returns with older state.
//!
//! `kill -9` cannot test this, because the kernel still flushes the process's writes. See
//! `harness::disk` for how a power cut is simulated.

use std::sync::Mutex;
use std::sync::atomic::AtomicBool;
use std::thread;

use crate::harness::cluster::folder;
use crate::harness::disk::Disk;
use crate::harness::seed::Seed;
use crate::harness::{Cluster, Options, Request, SOON, short_or_long, skip, until};
use crate::load::{StopOnDrop, submit_until_stopped};
use crate::tasks::task;
use crate::verdict::{assert_history_valid, seen};

/// Clients that submit one run after the other.
const CLIENTS: usize = 4;

/// Minimum acknowledged submits between cuts. A cut without work in flight would prove nothing.
const SUBMITS_BETWEEN_CUTS: usize = 20;

fn cuts() -> usize {
    short_or_long(2, 10)
}

/// Creates three disks in the test's directory.
fn disks(folder: &std::path::Path) -> Result<Vec<Disk>, String> {
    (0..3).map(|number| Disk::create(folder, &format!("disk{number}"))).collect()
}

/// Repeatedly cuts the power of some nodes while clients submit runs.
fn lose_power(victims_of: impl Fn(&mut Seed) -> Vec<usize>) {
    let place = folder();
    // Declared before the cluster so that the disks are unmounted after it stops.
    let disks = match disks(place.path()) {
        Ok(disks) => disks,
        Err(reason) => return skip(&reason),
    };
    let mut seed = Seed::choose();
    let homes = disks.iter().map(|disk| disk.folder().join("data")).collect();
    let options = Options { homes, ..Options::with_short_lease() };
    let mut cluster = Cluster::start(3, &options);
    let client = cluster.client.clone();
    let stop = AtomicBool::new(false);
    let pause = Mutex::new(());
    let next = || {
        drop(pause.lock());
        task("short", &[], 5)
    };
    thread::scope(|scope| {
        for _ in 0..CLIENTS {
            scope.spawn(|| submit_until_stopped(&client, next, &stop));
        }
        let _stopping = StopOnDrop(&stop);
        let mut checked = 0;
        for _ in 0..cuts() {
            let before = client.acknowledged().len();
            until(SOON, "some submits are acknowledged", || {
                (client.acknowledged().len() >= before + SUBMITS_BETWEEN_CUTS).then_some(())
            });
            let victims = victims_of(&mut seed);
            checked += cut(&mut cluster, &disks, &victims, checked, &pause);
        }
    });
    cluster.await_all_runs();
    let needed = cuts() * SUBMITS_BETWEEN_CUTS;
    let submits = seen("submits acknowledged", client.acknowledged().len(), needed);
    assert_history_valid(&cluster, vec![submits]);
}

/// Cuts the power of some nodes, restarts them, and checks that they have every acknowledged run
/// after the first `checked`. Returns the number of runs checked.
#[track_caller]
fn cut(
    cluster: &mut Cluster,
    disks: &[Disk],
    victims: &[usize],
    checked: usize,
    pause: &Mutex<()>,
) -> usize {
    let terms: Vec<u64> = victims.iter().map(|&node| term(cluster, node)).collect();
    victims.iter().for_each(|&node| cluster.nodes[node].freeze());
    // Everything acknowledged so far must already be durable.
    let acknowledged = cluster.client.acknowledged().split_off(checked);
    let frames: Vec<_> = victims
        .iter()
        .map(|&node| disks[node].snapshot().expect("a frozen node does not write"))
        .collect();
    for (&node, frame) in victims.iter().zip(&frames) {
        cluster.nodes[node].power_off();
        until(SOON, "the disk can be restored", || disks[node].restore(frame).ok());
    }
    victims.iter().for_each(|&node| cluster.nodes[node].restart());
    cluster.await_voters(3);
    // Otherwise the clients could add runs faster than they are checked, and each round would grow.
    let _paused = pause.lock();
    for (&node, before) in victims.iter().zip(terms) {
        let now = term(cluster, node);
        assert!(now >= before, "node{node} was in term {before} and came back in {now}");
        for run in &acknowledged {
            // Query this specific node, which has to catch up first.
            until(SOON, &format!("node{node} has run {run}"), || {
                let found =
                    cluster.nodes[node].send(&Request::get(format!("/v1/runs/{run}"))).ok()?;
                assert_ne!(
                    found.status, 404,
                    "run {run} was acknowledged, and node{node} has lost it"
                );
                found.is_ok().then_some(())
            });
        }
    }
    acknowledged.len()
}

fn term(cluster: &Cluster, node: usize) -> u64 {
    let view = until(SOON, "the node answers", || cluster.view(node));
    view["term"].as_u64().expect("a term is a number")
}

#[test]
fn node_power_loss_loses_no_acknowledged_run() {
    lose_power(|seed| vec![seed.below(3)]);
}

#[test]
fn cluster_power_loss_loses_no_acknowledged_run() {
    lose_power(|_| vec![0, 1, 2]);
}
