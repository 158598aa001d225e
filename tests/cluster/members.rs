//! Nodes come and go, and the work goes on.

use std::net::TcpListener;

use serde_json::Value;

use crate::harness::node::Process;
use crate::harness::{Cluster, Options, Request, SOON, until};
use crate::tasks::{LONG_THEN_NEXT, SHORT, chain};
use crate::verdict::assert_right;

/// T14: every server is restarted, one after the other; the worker never left.
#[test]
fn a_rolling_restart_begins_no_task_again() {
    let options = Options { lease: "6s", workers: false, ..Options::default() };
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
    assert_right(&cluster, vec![]);
    for run in cluster.runs() {
        assert!(run.tasks.values().all(|task| task.attempts.len() == 1), "{run:?}");
    }
}

/// T14, where the servers are the workers too: their tasks go on without them.
#[test]
fn an_upgrade_of_every_node_under_load_kills_nothing_and_runs_nothing_again() {
    let options = Options { lease: "6s", slots: 6, ..Options::default() };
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
    assert_right(&cluster, vec![]);
    for run in cluster.runs() {
        assert!(run.tasks.values().all(|task| task.attempts.len() == 1), "{run:?}");
    }
}

/// Whether a node says of this one alone that it has been silent for a second.
fn knows_silent(cluster: &Cluster, node: usize, id: u64) -> bool {
    let Ok(told) = cluster.nodes[node].send(&Request::get("/v1/cluster/members")) else {
        return false;
    };
    let told = told.json();
    let is_silent =
        |member: &&Value| member["last_contact_ms"].as_u64().is_none_or(|ms| ms > 1_000);
    let silent = told["items"].as_array().into_iter().flatten().filter(is_silent);
    silent.map(|member| member["id"].as_u64()).eq([Some(id)])
}

/// A node dies for good. It is removed, and a fresh one takes its place under an id of its own.
#[test]
fn a_dead_node_is_replaced_by_a_fresh_one() {
    let mut cluster = Cluster::start(3, &Options::default());
    let before: Vec<String> = (0..10).map(|_| cluster.client.submit(SHORT)).collect();
    before.iter().for_each(|run| assert_eq!(cluster.client.await_end(run), "succeeded"));
    let dead = (0..3).find(|&node| Some(node) != cluster.leader()).expect("one leads");
    let id = cluster.view(dead).and_then(|view| view["node"].as_u64()).expect("it has an id");
    cluster.nodes[dead].power_off();
    // Every node can say who is silent, though only the leader finds out.
    until(SOON, "all know whom nobody hears", || {
        (0..3)
            .filter(|&node| node != dead)
            .all(|node| knows_silent(&cluster, node, id))
            .then_some(())
    });
    let home = cluster.nodes[dead].setup.home.clone();
    std::fs::remove_dir_all(home).expect("a disk can be lost");
    let removed = cluster.client.ask(&Request::new("DELETE", format!("/v1/cluster/members/{id}")));
    assert!(removed.is_ok(), "{} {}", removed.status, removed.text());

    // In the place of the dead one, and at its address.
    let living = (0..3).find(|&node| node != dead).expect("two are left");
    let join = cluster.nodes[living].address().to_string();
    cluster.nodes[dead].setup.join(join);
    cluster.nodes[dead].restart();
    cluster.await_voters(3);
    let fresh = cluster.view(dead).and_then(|view| view["node"].as_u64()).expect("it has an id");
    assert!(fresh > id, "node id {id} came back as {fresh}");
    for run in &before {
        until(SOON, "the fresh node knows what was before it", || {
            let found = cluster.nodes[dead].send(&Request::get(format!("/v1/runs/{run}"))).ok()?;
            found.is_ok().then_some(())
        });
    }
    // It counts: with it, two of three are a quorum.
    let other = (0..3).find(|&node| node != dead && node != living).expect("there are three");
    cluster.nodes[other].power_off();
    let after = cluster.client.submit(SHORT);
    assert_eq!(cluster.client.await_end(&after), "succeeded");
    cluster.nodes[other].restart();
    cluster.await_voters(3);
    assert_right(&cluster, vec![]);
}

/// Told by the others, a node that was removed while it runs does not wait for them for ever.
#[test]
fn a_removed_node_stops_and_says_how_to_come_back() {
    let mut cluster = Cluster::start(3, &Options::default());
    let removed = cluster.await_leader();
    let id = cluster.view(removed).and_then(|view| view["node"].as_u64()).expect("it has an id");
    let remove = Request::new("DELETE", format!("/v1/cluster/members/{id}"));
    let answer = cluster.client.ask(&remove);
    assert!(answer.is_ok(), "{} {}", answer.status, answer.text());
    let status = cluster.nodes[removed].exited(SOON).expect("it stops by itself");
    assert!(!status.success(), "{status}");
    let said = cluster.nodes[removed].log();
    assert!(
        said.contains(&format!("node {id} was permanently removed")) && said.contains("--join"),
        "{said}"
    );
    cluster.await_voters(2);
    let run = cluster.client.submit(SHORT);
    assert_eq!(cluster.client.await_end(&run), "succeeded");
}

/// `quorate cluster add`, and then the node.
#[test]
fn a_node_that_was_added_comes_under_the_id_that_was_told() {
    let mut cluster = Cluster::start(1, &Options::default());
    let mut setup = cluster.nodes[0].setup.clone();
    let free = TcpListener::bind((setup.listen.ip(), 0)).and_then(|free| free.local_addr());
    setup.listen = free.expect("there is a free port");
    setup.name = "later".to_owned();
    setup.home = cluster.folder().join("later");
    setup.join(cluster.nodes[0].address().to_string());
    let add = Request::post("/v1/cluster/members")
        .json(&serde_json::json!({"address": setup.listen.to_string()}));
    let added = cluster.client.ask(&add);
    assert!(added.is_ok(), "{} {}", added.status, added.text());

    cluster.nodes.push(Process::start(setup));
    cluster.await_voters(2);
    let view = cluster.view(1).expect("it answers");
    assert_eq!(view["node"], added.json()["node"]);
    assert_eq!(view["members"].as_array().map(Vec::len), Some(2), "nobody else is waited for");
}

#[test]
fn a_learner_answers_like_any_other_and_votes_once_somebody_says_so() {
    let options = Options::default();
    let mut cluster = Cluster::start(2, &options);
    let run = cluster.client.submit(SHORT);
    assert_eq!(cluster.client.await_end(&run), "succeeded");
    cluster.add_node(&options, &["--learner"]);
    until(SOON, "the learner knows what was before it", || {
        let found = cluster.nodes[2].send(&Request::get(format!("/v1/runs/{run}")));
        found.is_ok_and(|found| found.is_ok()).then_some(())
    });
    assert!(cluster.sees_voters(0, 2), "{:?}", cluster.view(0));
    let id = cluster.view(2).and_then(|view| view["node"].as_u64()).expect("it has an id");
    let promote = Request::post(format!("/v1/cluster/members/{id}/promote"));
    let promoted = cluster.client.ask(&promote);
    assert!(promoted.is_ok(), "{} {}", promoted.status, promoted.text());
    cluster.await_voters(3);
}
