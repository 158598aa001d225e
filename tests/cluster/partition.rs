//! Workers cut off from the cluster, alone or together with a leader that is none any more.

use crate::harness::network::Network;
use crate::harness::{Cluster, Options, SOON, skip, until};
use crate::judge::Mark;
use crate::tasks::{LONG_THEN_NEXT, lasting_then_next};
use crate::verdict::{assert_right, assert_right_with_losses};

/// Three nodes without workers and two workers, each on a host of its own.
fn start() -> Option<Cluster> {
    start_with("pidns")
}

/// The same, where tasks are held together by `containment`, if that can be had.
fn start_with(containment: &str) -> Option<Cluster> {
    let network = match Network::create(5) {
        Ok(network) => network,
        Err(reason) => {
            skip(&reason);
            return None;
        }
    };
    let options = Options { workers: false, ..Options::default() };
    let mut cluster = Cluster::start_on(network, 3, &options);
    for name in ["w3", "w4"] {
        cluster.start_worker(name, &["--slots", "1", "--containment", containment]);
    }
    Some(cluster)
}

/// The host of the worker that has a task.
#[track_caller]
fn host_of(cluster: &Cluster, run: &str, task: &str) -> u8 {
    let view = cluster.client.task(run, task);
    let workers = cluster.client.list("/v1/workers");
    let found = workers.iter().find(|found| found["id"] == view["worker"]).expect("it is known");
    let name = found["name"].as_str().and_then(|name| name.strip_prefix('w'));
    name.and_then(|host| host.parse().ok()).expect("workers are called by their hosts")
}

fn cut(cluster: &Cluster, one: u8, others: &[u8]) {
    let network = cluster.network.as_ref().expect("it has one");
    others.iter().for_each(|&other| network.cut(one, other));
}

fn heal(cluster: &Cluster, one: u8, others: &[u8]) {
    let network = cluster.network.as_ref().expect("it has one");
    others.iter().for_each(|&other| network.heal(one, other));
}

/// The task was begun a second time; it ends, and the judge says whether the first was over.
#[track_caller]
fn finish(cluster: &Cluster, run: &str) {
    until(SOON, "the task begins on the other worker", || {
        (cluster.ledger.starts(run, "long") >= 2).then_some(())
    });
    cluster.ledger.release("go");
    assert_eq!(cluster.client.await_end(run), "succeeded");
    assert_eq!(cluster.ledger.starts(run, "next"), 1, "VIOLATION");
}

/// T6: the worker lives, its task lives, and nobody hears of it.
#[test]
fn a_worker_cut_off_ends_its_task_before_it_begins_elsewhere() {
    // The two that the promise is made for.
    for containment in ["pidns", "cgroup"] {
        let Some(cluster) = start_with(containment) else { return };
        let workers = until(SOON, "both workers are there", || {
            Some(cluster.client.list("/v1/workers")).filter(|workers| workers.len() == 2)
        });
        if workers.iter().any(|worker| worker["containment"] != containment) {
            return skip(&format!("tasks cannot be held by {containment} here"));
        }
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
        assert_right_with_losses(&cluster, vec![], 1);
    }
}

/// `on_master_loss: continue`: the worker lives, its task lives, and everybody knows that nobody hears
/// of it.
#[test]
fn a_task_that_goes_on_without_a_leader_begins_nowhere_else() {
    let Some(cluster) = start() else { return };
    let run = cluster.client.submit(&lasting_then_next());
    cluster.await_start(&run, "long");
    let host = host_of(&cluster, &run, "long");
    cut(&cluster, host, &[0, 1, 2]);
    let view = until(SOON, "the worker is missed", || {
        let view = cluster.client.task(&run, "long");
        (view["stuck"] == true).then_some(view)
    });
    let waits_for = view["waits_for"].as_str().unwrap_or_default();
    assert!(waits_for.contains(&format!("worker w{host}, which is unreachable")), "{view}");
    assert_eq!((&view["state"], &view["attempts_begun"]), (&"running".into(), &1.into()));
    // It ends there, and the result comes once it can.
    cluster.ledger.release("go");
    until(SOON, "it does its work", || {
        (cluster.ledger.count(Mark::Ended, &run, "long") == 1).then_some(())
    });
    assert_eq!(cluster.client.task(&run, "long")["state"], "running");
    heal(&cluster, host, &[0, 1, 2]);
    assert_eq!(cluster.client.await_end(&run), "succeeded");
    assert_right(&cluster, vec![]);
}

/// A leader cut off together with the worker cannot keep it: it hears every renewal, and must
/// grant none.
#[test]
fn a_leader_without_its_quorum_cannot_extend_a_lease() {
    let Some(cluster) = start() else { return };
    let run = cluster.client.submit(LONG_THEN_NEXT);
    cluster.await_start(&run, "long");
    let worker = host_of(&cluster, &run, "long");
    let leader = cluster.await_leader();
    let old = u8::try_from(leader).expect("there are three");
    let others: Vec<u8> = (0..3).filter(|&host| host != old).collect();
    cut(&cluster, old, &others);
    cut(&cluster, worker, &others);
    cluster.await_leader_but(leader);
    finish(&cluster, &run);
    heal(&cluster, old, &others);
    heal(&cluster, worker, &others);
    cluster.await_voters(3);
    assert_right_with_losses(&cluster, vec![], 1);
}
