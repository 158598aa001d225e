//! Workers that are partitioned from the cluster, alone or together with a deposed leader.

use quorate_test_support::machine::Need;
use quorate_test_support::skip::lacks;

use crate::harness::network::Network;
use crate::harness::{Cluster, Options, SOON, skip, skipped, until};
use crate::judge::Mark;
use crate::tasks::{LONG_THEN_NEXT, continue_then_next};
use crate::verdict::{assert_history_valid, assert_history_valid_with_losses};

/// Starts three servers and two standalone workers, each on its own host.
fn start() -> Option<Cluster> {
    start_with("pidns")
}

/// Like [`start`], with this containment mode.
fn start_with(containment: &str) -> Option<Cluster> {
    let network = match Network::create(5) {
        Ok(network) => network,
        Err(reason) => {
            skip(&reason);
            return None;
        }
    };
    let options = Options { workers: false, ..Options::with_short_lease() };
    let mut cluster = Cluster::start_on(network, 3, &options);
    for name in ["w3", "w4"] {
        cluster.start_worker(name, &["--slots", "1", "--containment", containment]);
    }
    Some(cluster)
}

/// The host of the worker that runs a task.
#[track_caller]
fn host_of(cluster: &Cluster, run: &str, task: &str) -> u8 {
    let view = cluster.client.task(run, task);
    let workers = cluster.client.list("/v1/workers");
    let found =
        workers.iter().find(|found| found["id"] == view["worker"]).expect("the worker is listed");
    let name = found["name"].as_str().and_then(|name| name.strip_prefix('w'));
    name.and_then(|host| host.parse().ok()).expect("workers are named after their hosts")
}

fn cut(cluster: &Cluster, one: u8, others: &[u8]) {
    let network = cluster.network.as_ref().expect("the cluster has a network");
    others.iter().for_each(|&other| network.cut(one, other));
}

fn heal(cluster: &Cluster, one: u8, others: &[u8]) {
    let network = cluster.network.as_ref().expect("the cluster has a network");
    others.iter().for_each(|&other| network.heal(one, other));
}

/// Waits for the second attempt and lets it finish. The judge checks later for an overlap.
#[track_caller]
fn finish(cluster: &Cluster, run: &str) {
    until(SOON, "the task starts on the other worker", || {
        (cluster.ledger.starts(run, "long") >= 2).then_some(())
    });
    cluster.ledger.release("go");
    assert_eq!(cluster.client.await_end(run), "succeeded");
    assert_eq!(cluster.ledger.starts(run, "next"), 1, "VIOLATION");
}

/// T6: the worker and its task are alive, but cannot reach the cluster.
#[test]
fn partitioned_worker_kills_its_task_before_it_restarts_elsewhere() {
    // The guarantee applies to these two modes.
    for (containment, need) in [("pidns", Need::PidNamespace), ("cgroup", Need::CgroupKill)] {
        if lacks(need) {
            continue;
        }
        let Some(cluster) = start_with(containment) else { return skipped() };
        let workers = until(SOON, "both workers are registered", || {
            Some(cluster.client.list("/v1/workers")).filter(|workers| workers.len() == 2)
        });
        assert!(workers.iter().all(|worker| worker["containment"] == containment), "{workers:?}");
        let run = cluster.client.submit(LONG_THEN_NEXT);
        cluster.await_start(&run, "long");
        let host = host_of(&cluster, &run, "long");
        cut(&cluster, host, &[0, 1, 2]);
        finish(&cluster, &run);
        heal(&cluster, host, &[0, 1, 2]);
        until(SOON, "the worker is back", || {
            let workers = cluster.client.list("/v1/workers");
            let live = workers.iter().filter(|worker| worker["state"] == "live").count();
            (live == 2).then_some(())
        });
        assert_history_valid_with_losses(&cluster, vec![], 1);
    }
}

/// `on_master_loss: continue`: the task keeps running on the partitioned worker, and the cluster
/// reports it as stuck.
#[test]
fn continue_task_on_partitioned_worker_is_not_reassigned() {
    let Some(cluster) = start() else { return skipped() };
    let run = cluster.client.submit(&continue_then_next());
    cluster.await_start(&run, "long");
    let host = host_of(&cluster, &run, "long");
    cut(&cluster, host, &[0, 1, 2]);
    let view = until(SOON, "the task is reported as stuck", || {
        let view = cluster.client.task(&run, "long");
        (view["stuck"] == true).then_some(view)
    });
    let waits_for = view["waits_for"].as_str().unwrap_or_default();
    assert!(waits_for.contains(&format!("worker w{host}, which is unreachable")), "{view}");
    assert_eq!((&view["state"], &view["attempts_begun"]), (&"running".into(), &1.into()));
    // The task finishes during the partition, and its result is reported after the heal.
    cluster.ledger.release("go");
    until(SOON, "the task finishes its work", || {
        (cluster.ledger.count(Mark::Ended, &run, "long") == 1).then_some(())
    });
    assert_eq!(cluster.client.task(&run, "long")["state"], "running");
    heal(&cluster, host, &[0, 1, 2]);
    assert_eq!(cluster.client.await_end(&run), "succeeded");
    assert_history_valid(&cluster, vec![]);
}

/// A leader that is partitioned together with a worker receives its renewals, but must not grant
/// them.
#[test]
fn leader_without_quorum_cannot_extend_a_lease() {
    let Some(cluster) = start() else { return skipped() };
    let run = cluster.client.submit(LONG_THEN_NEXT);
    cluster.await_start(&run, "long");
    let worker = host_of(&cluster, &run, "long");
    let leader = cluster.await_leader();
    let old = u8::try_from(leader).expect("the cluster has three nodes");
    let others: Vec<u8> = (0..3).filter(|&host| host != old).collect();
    cut(&cluster, old, &others);
    cut(&cluster, worker, &others);
    cluster.await_leader_other_than(leader);
    finish(&cluster, &run);
    heal(&cluster, old, &others);
    heal(&cluster, worker, &others);
    cluster.await_voters(3);
    assert_history_valid_with_losses(&cluster, vec![], 1);
}
