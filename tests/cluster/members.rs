//! Membership changes and rolling restarts under load.

use std::net::TcpListener;

use serde_json::Value;

use crate::harness::node::Process;
use crate::harness::{Cluster, Options, Request, SOON, until};
use crate::tasks::{LONG_THEN_NEXT, SHORT, chain};
use crate::verdict::assert_history_valid;

/// T14: the servers restart in turn while a standalone worker keeps running.
#[test]
fn rolling_restart_restarts_no_task() {
    let options = Options { workers: false, ..Options::default() };
    let mut cluster = Cluster::start(3, &options);
    cluster.start_worker("far", &["--slots", "8"]);
    let long = cluster.client.submit(LONG_THEN_NEXT);
    cluster.await_start(&long, "long");
    let mut runs = vec![long];
    for node in 0..3 {
        runs.push(cluster.client.submit(&chain(4, 10)));
        let status = cluster.nodes[node].terminate();
        assert!(status.success(), "{status}");
        cluster.nodes[node].restart();
        cluster.await_voters(3);
    }
    cluster.ledger.release("go");
    for run in &runs {
        assert_eq!(cluster.client.await_end(run), "succeeded");
    }
    assert_history_valid(&cluster, vec![]);
    for run in cluster.runs() {
        assert!(run.tasks.values().all(|task| task.attempts.len() == 1), "{run:?}");
    }
}

/// T14 with servers that are also workers: their tasks keep running through the restart.
#[test]
fn rolling_upgrade_under_load_kills_and_reruns_no_task() {
    let options = Options { slots: 6, ..Options::default() };
    let mut cluster = Cluster::start(3, &options);
    let mut runs: Vec<_> = (0..6).map(|_| cluster.client.submit(LONG_THEN_NEXT)).collect();
    runs.iter().for_each(|run| cluster.await_start(run, "long"));
    for node in 0..3 {
        runs.extend((0..4).map(|_| cluster.client.submit(&chain(6, 20))));
        let status = cluster.nodes[node].terminate();
        assert!(status.success(), "{status}");
        cluster.nodes[node].restart();
        cluster.await_voters(3);
    }
    cluster.ledger.release("go");
    for run in &runs {
        assert_eq!(cluster.client.await_end(run), "succeeded");
    }
    assert_history_valid(&cluster, vec![]);
    for run in cluster.runs() {
        assert!(run.tasks.values().all(|task| task.attempts.len() == 1), "{run:?}");
    }
}

/// Whether `node` reports member `id`, and no other, as silent for over a second.
fn reports_silent(cluster: &Cluster, node: usize, id: u64) -> bool {
    let Ok(members) = cluster.nodes[node].send(&Request::get("/v1/cluster/members")) else {
        return false;
    };
    let members = members.json();
    let is_silent =
        |member: &&Value| member["last_contact_ms"].as_u64().is_none_or(|ms| ms > 1_000);
    let silent = members["items"].as_array().into_iter().flatten().filter(is_silent);
    silent.map(|member| member["id"].as_u64()).eq([Some(id)])
}

/// A dead node is removed, and a new node takes its place with a new id.
#[test]
fn dead_node_is_replaced_by_a_new_one() {
    let mut cluster = Cluster::start(3, &Options::with_short_lease());
    let before: Vec<String> = (0..10).map(|_| cluster.client.submit(SHORT)).collect();
    before.iter().for_each(|run| assert_eq!(cluster.client.await_end(run), "succeeded"));
    let dead = (0..3).find(|&node| Some(node) != cluster.leader()).expect("a follower exists");
    let id = cluster.view(dead).and_then(|view| view["node"].as_u64()).expect("the id is present");
    cluster.nodes[dead].power_off();
    // Only the leader tracks contact, but every node can report it.
    until(SOON, "all nodes report the dead node as silent", || {
        (0..3)
            .filter(|&node| node != dead)
            .all(|node| reports_silent(&cluster, node, id))
            .then_some(())
    });
    let home = cluster.nodes[dead].setup.home.clone();
    std::fs::remove_dir_all(home).expect("the data can be removed");
    let removed =
        cluster.client.request(&Request::new("DELETE", format!("/v1/cluster/members/{id}")));
    assert!(removed.is_ok(), "{} {}", removed.status, removed.text());

    // The new node reuses the dead node's address.
    let living = (0..3).find(|&node| node != dead).expect("two are left");
    let join = cluster.nodes[living].address().to_string();
    cluster.nodes[dead].setup.join(join);
    cluster.nodes[dead].restart();
    cluster.await_voters(3);
    let fresh =
        cluster.view(dead).and_then(|view| view["node"].as_u64()).expect("the id is present");
    assert!(fresh > id, "node id {id} came back as {fresh}");
    for run in &before {
        until(SOON, "the new node has the earlier runs", || {
            let found = cluster.nodes[dead].send(&Request::get(format!("/v1/runs/{run}"))).ok()?;
            found.is_ok().then_some(())
        });
    }
    // The new node votes: it forms a quorum with one other node.
    let other =
        (0..3).find(|&node| node != dead && node != living).expect("the cluster has three nodes");
    cluster.nodes[other].power_off();
    let after = cluster.client.submit(SHORT);
    assert_eq!(cluster.client.await_end(&after), "succeeded");
    cluster.nodes[other].restart();
    cluster.await_voters(3);
    assert_history_valid(&cluster, vec![]);
}

/// A running node learns from its peers that it was removed, instead of waiting forever.
#[test]
fn removed_node_exits_and_explains_how_to_rejoin() {
    let mut cluster = Cluster::start(3, &Options::default());
    let removed = cluster.await_leader();
    let id =
        cluster.view(removed).and_then(|view| view["node"].as_u64()).expect("the id is present");
    let remove = Request::new("DELETE", format!("/v1/cluster/members/{id}"));
    let response = cluster.client.request(&remove);
    assert!(response.is_ok(), "{} {}", response.status, response.text());
    let status = cluster.nodes[removed].exited(SOON).expect("the node exits");
    assert!(!status.success(), "{status}");
    let log = cluster.nodes[removed].log();
    assert!(
        log.contains(&format!("node {id} was permanently removed")) && log.contains("--join"),
        "{log}"
    );
    cluster.await_voters(2);
    let run = cluster.client.submit(SHORT);
    assert_eq!(cluster.client.await_end(&run), "succeeded");
}

/// `quorate cluster add` runs before the node starts.
#[test]
fn node_added_in_advance_joins_with_its_assigned_id() {
    let mut cluster = Cluster::start(1, &Options::default());
    let mut setup = cluster.nodes[0].setup.clone();
    let free = TcpListener::bind((setup.listen.ip(), 0)).and_then(|free| free.local_addr());
    setup.listen = free.expect("there is a free port");
    setup.name = "later".to_owned();
    setup.home = cluster.folder().join("later");
    setup.join(cluster.nodes[0].address().to_string());
    let add = Request::post("/v1/cluster/members")
        .json(&serde_json::json!({"address": setup.listen.to_string()}));
    let added = cluster.client.request(&add);
    assert!(added.is_ok(), "{} {}", added.status, added.text());

    cluster.nodes.push(Process::start(setup));
    cluster.await_voters(2);
    let view = cluster.view(1).expect("the node answers");
    assert_eq!(view["node"], added.json()["node"]);
    assert_eq!(view["members"].as_array().map(Vec::len), Some(2), "no extra member was added");
}

#[test]
fn learner_serves_reads_and_votes_after_promotion() {
    let options = Options::default();
    let mut cluster = Cluster::start(2, &options);
    let run = cluster.client.submit(SHORT);
    assert_eq!(cluster.client.await_end(&run), "succeeded");
    cluster.add_node(&options, &["--learner"]);
    until(SOON, "the learner has the earlier run", || {
        let found = cluster.nodes[2].send(&Request::get(format!("/v1/runs/{run}")));
        found.is_ok_and(|found| found.is_ok()).then_some(())
    });
    assert!(cluster.sees_voters(0, 2), "{:?}", cluster.view(0));
    let id = cluster.view(2).and_then(|view| view["node"].as_u64()).expect("the id is present");
    let promote = Request::post(format!("/v1/cluster/members/{id}/promote"));
    let promoted = cluster.client.request(&promote);
    assert!(promoted.is_ok(), "{} {}", promoted.status, promoted.text());
    cluster.await_voters(3);
}
