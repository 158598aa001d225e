//! Slow or stalled disks, and distant nodes.

use std::time::Duration;

use crate::chaos::Tracer;
use crate::harness::bundle::Bundle;
use crate::harness::network::Network;
use crate::harness::switch::Link;
use crate::harness::{Cluster, Options, skip};
use crate::tasks::LONG_THEN_NEXT;
use crate::verdict::assert_history_valid;

const SERVERS: u8 = 3;

#[test]
fn failover_takes_one_election_and_restarts_no_task() {
    let network = match Network::create(SERVERS + 1) {
        Ok(network) => network,
        Err(reason) => return skip(&reason),
    };
    let options = Options { workers: false, lease: "10s", ..Options::default() };
    let mut cluster = Cluster::start_on(network, SERVERS.into(), &options);
    cluster.start_worker("w3", &[]);
    let network = cluster.network.as_ref().expect("the cluster has a network");
    let distant = Link { delay: Duration::from_millis(35), ..Link::default() };
    for (from, to) in (0..SERVERS).flat_map(|from| (0..SERVERS).map(move |to| (from, to))) {
        network.set(from, to, distant);
    }
    let slow_down = |pid| Tracer::attach(pid, "delay_exit=250000", cluster.folder());
    let pids = cluster.nodes.iter().filter_map(|node| node.pid());
    let tracers: Vec<_> = match pids.map(slow_down).collect() {
        Ok(tracers) => tracers,
        Err(reason) => return skip(&reason),
    };
    let run = cluster.client.submit(LONG_THEN_NEXT);
    cluster.await_start(&run, "long");

    let old = cluster.await_leader();
    let term = |cluster: &Cluster, node| cluster.view(node).and_then(|view| view["term"].as_u64());
    let before = term(&cluster, old).expect("the leader answers");
    cluster.nodes[old].kill();
    let new = cluster.await_leader_other_than(old);
    cluster.ledger.release("go");
    assert_eq!(cluster.client.await_end(&run), "succeeded");
    assert_eq!(cluster.ledger.starts(&run, "long"), 1);
    let after = term(&cluster, new).expect("the leader answers");
    assert!(after <= before + 2, "the term went from {before} to {after}");
    assert!(tracers[new].hits() > 0, "no fsync was delayed");
    drop(tracers);
    cluster.nodes[old].restart();
    assert_history_valid(&cluster, vec![]);
}

#[test]
fn node_with_a_stalled_disk_sends_an_upload_elsewhere() {
    let cluster = Cluster::start(3, &Options { workers: false, ..Options::default() });
    let pid = cluster.nodes[0].pid().expect("the node runs");
    let _tracer = match Tracer::attach(pid, "delay_exit=6000000", cluster.folder()) {
        Ok(tracer) => tracer,
        Err(reason) => return skip(&reason),
    };
    let upload = Bundle::pack(&[("data.txt", "a row")]).upload();
    let refused = cluster.nodes[0].send(&upload).expect("the node answers");
    assert_eq!((refused.status, &refused.json()["retryable"]), (503, &true.into()));
    assert!(cluster.nodes[1].send(&upload).expect("the node answers").is_ok());
}
