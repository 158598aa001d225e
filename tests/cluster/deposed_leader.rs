//! Quorate's motivating scenario: a deposed leader that still believes it is leader.
//!
//! T1: the leader is partitioned from its peers but not from the worker. T2: the leader is frozen
//! past an election and then resumed.

use crate::harness::network::Network;
use crate::harness::{Cluster, NoResponse, Options, Request, Response, SOON, skip, until};
use crate::tasks::{LONG_THEN_NEXT, SHORT};
use crate::verdict::{assert_history_valid, seen};

/// The nodes run no tasks, so the worker is never on the leader's host. The lease outlasts any
/// election, but is well below [`SOON`], because the worker leaves a silent leader only when a
/// renewal fails.
fn options() -> Options {
    Options { lease: "16s", workers: false, ..Options::default() }
}

/// Asserts that a node without a quorum did not acknowledge a write.
#[track_caller]
fn assert_not_acknowledged(answer: &Result<Response, NoResponse>) {
    match answer {
        Ok(response) => {
            let actual = (response.status, response.code());
            let allowed = [(503, "no-leader"), (504, "commit-unknown")];
            assert!(
                allowed.iter().any(|(status, code)| actual == (*status, (*code).to_owned())),
                "{actual:?}"
            );
        }
        Err(NoResponse::Unknown(_)) => {}
        Err(NoResponse::NotReached(error)) => panic!("the client's own link was not cut: {error}"),
    }
}

/// A node's commit index.
#[track_caller]
fn committed(cluster: &Cluster, node: usize) -> u64 {
    let view = until(SOON, "the node answers", || cluster.view(node));
    view["committed_index"].as_u64().expect("a number")
}

#[track_caller]
fn await_follows(cluster: &Cluster, node: usize) {
    until(SOON, "the old leader follows", || {
        let leader = cluster.leader().filter(|&leader| leader != node)?;
        let (its, theirs) = (cluster.view(node)?, cluster.view(leader)?);
        let caught_up = its["applied_index"].as_u64() >= theirs["committed_index"].as_u64();
        (its["leader"] == theirs["node"] && caught_up).then_some(())
    });
}

#[test]
fn leader_partitioned_from_peers_but_not_worker_commits_nothing() {
    let network = match Network::create(4) {
        Ok(network) => network,
        Err(reason) => return skip(&reason),
    };
    let mut cluster = Cluster::start_on(network, 3, &options());
    cluster.start_worker("far", &[]);
    let run = cluster.client.submit(LONG_THEN_NEXT);
    cluster.await_start(&run, "long");

    let old = cluster.await_leader();
    let peers: Vec<u8> = (0..3).filter(|&host| usize::from(host) != old).collect();
    let host = u8::try_from(old).expect("the cluster has three nodes");
    let network = cluster.network.as_ref().expect("the cluster has a network");
    peers.iter().for_each(|&peer| network.cut(host, peer));
    let new = cluster.await_leader_other_than(old);
    let committed_before = committed(&cluster, old);

    let refused = cluster.client.submit_once(cluster.nodes[old].address(), SHORT);
    assert_not_acknowledged(&refused);
    cluster.ledger.release("go");
    until(SOON, "the next task starts without the old leader", || {
        (cluster.ledger.starts(&run, "next") > 0).then_some(())
    });
    until(SOON, "the run has ended", || {
        let found = cluster.nodes[new].send(&Request::get(format!("/v1/runs/{run}")));
        found.ok().filter(|found| found.is_ok() && found.json()["state"] == "succeeded")
    });
    assert_not_acknowledged(&cluster.client.submit_once(cluster.nodes[old].address(), SHORT));
    assert_eq!(committed(&cluster, old), committed_before, "the old leader recorded something");

    let network = cluster.network.as_ref().expect("the cluster has a network");
    peers.iter().for_each(|&peer| network.heal(host, peer));
    await_follows(&cluster, old);
    assert_eq!(cluster.ledger.starts(&run, "long"), 1, "the long task outlived the change");
    assert_eq!(cluster.ledger.starts(&run, "next"), 1);
    assert_history_valid(&cluster, vec![seen("leader changes", usize::from(new != old), 1)]);
}

#[test]
fn leader_frozen_past_an_election_steps_down() {
    let mut cluster = Cluster::start(3, &options());
    cluster.start_worker("far", &[]);
    let run = cluster.client.submit(LONG_THEN_NEXT);
    cluster.await_start(&run, "long");

    let old = cluster.await_leader();
    cluster.nodes[old].freeze();
    let new = cluster.await_leader_other_than(old);
    cluster.ledger.release("go");
    cluster.await_start(&run, "next");
    let address = cluster.nodes[old].address();
    cluster.nodes[old].thaw();
    // Any response is allowed. The judge checks that it creates at most one run.
    drop(cluster.client.submit_once(address, SHORT));
    await_follows(&cluster, old);

    for run in cluster.runs() {
        assert_eq!(cluster.client.await_end(&run.id), "succeeded");
    }
    assert_eq!(cluster.ledger.starts(&run, "long"), 1, "the long task outlived the change");
    assert_eq!(cluster.ledger.starts(&run, "next"), 1);
    assert_history_valid(&cluster, vec![seen("leader changes", usize::from(new != old), 1)]);
}
