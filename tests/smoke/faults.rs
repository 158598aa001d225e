//! The main guarantees on three real nodes, judged by what the tasks wrote.

use quorate_test_support::http::{NoResponse, Request};
use serde_json::json;

use crate::cluster::Cluster;
use crate::user::until;

/// Outlasts restarts and elections on a busy machine.
const LONG_LEASE: &str = "30s";

#[test]
fn killed_leader_is_replaced_and_each_task_runs_once() {
    let mut cluster = Cluster::with_running_task(LONG_LEASE);
    let old = cluster.await_leader(None);
    cluster.nodes[old].process = None;
    cluster.finish(cluster.await_leader(Some(old)));
    cluster.restart(old);
    cluster.await_success(old);
    assert_eq!(cluster.lines("ledger"), ["long 1", "next 1"]);
}

#[test]
fn partitioned_leader_commits_nothing_and_each_task_runs_once() {
    let cluster = Cluster::with_running_task(LONG_LEASE);
    let old = cluster.await_leader(None);
    cluster.network.isolate(Some(old));
    let new = cluster.await_leader(Some(old));
    let committed = || {
        until("the node answers", || cluster.get(old, "/v1/cluster")?["committed_index"].as_u64())
    };
    let before = committed();

    let write = Request::new("PUT", "/v1/variables/zone").json(&json!({"value": "eu"}));
    match write.send(cluster.nodes[old].address) {
        Ok(response) => assert!([503, 504].contains(&response.status), "{}", response.text()),
        Err(error) => assert!(matches!(error, NoResponse::Unknown(_)), "{error:?}"),
    }
    cluster.finish(new);
    assert_eq!(committed(), before);

    cluster.network.isolate(None);
    cluster.await_success(old);
    assert_eq!(cluster.lines("ledger"), ["long 1", "next 1"]);
}

#[test]
fn run_continues_after_all_servers_are_killed() {
    let mut cluster = Cluster::with_running_task(LONG_LEASE);
    cluster.nodes.iter_mut().for_each(|node| node.process = None);
    (0..3).for_each(|node| cluster.restart(node));
    cluster.finish(0);
    assert_eq!(cluster.lines("ledger"), ["long 1", "next 1"]);
}

#[test]
fn task_of_a_frozen_worker_dies_before_it_starts_elsewhere() {
    let mut cluster = Cluster::with_running_task("6s");
    cluster.workers[0].signal("STOP");
    cluster.add_worker();
    until("the second attempt has run for a while", || {
        (cluster.lines("beats").iter().filter(|attempt| *attempt == "2").count() > 5).then_some(())
    });
    cluster.finish(0);
    assert_eq!(cluster.lines("ledger"), ["long 1", "long 2", "next 1"]);
    assert!(cluster.lines("beats").is_sorted(), "the attempts overlapped");
}
