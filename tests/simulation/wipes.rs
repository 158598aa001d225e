//! Wipes the disks of servers, which then rejoin without any help from an operator.

use std::collections::{BTreeMap, BTreeSet};

use quorate_raft::{Node, Status};

use crate::cluster::Cluster;
use crate::server::PORT;

/// Limits wipes to a minority of the servers at a time, which is what a cluster must survive.
#[derive(Debug)]
pub(super) struct Wipes {
    /// The hosts that have not been seen as voters since they last had an empty disk.
    unsettled: BTreeSet<String>,
}

impl Wipes {
    pub(super) fn new(servers: &[String]) -> Self {
        Self { unsettled: servers.iter().cloned().collect() }
    }

    /// Kills and wipes a host, unless that could destroy the quorum. Returns whether it did.
    pub(super) fn try_wipe(&mut self, host: &str, cluster: &mut Cluster) -> bool {
        let nodes = cluster.servers.nodes();
        for leader in settled_leaders(&nodes) {
            self.unsettled.retain(|host| !is_settled(host, &nodes, &leader));
        }
        // A handle would keep the killed node alive.
        drop(nodes);
        let others = self.unsettled.iter().filter(|other| *other != host).count();
        if others >= (cluster.servers.names.len() - 1) / 2 {
            return false;
        }
        tracing::info!(host, "the disks are wiped");
        self.unsettled.insert(host.to_owned());
        cluster.wipe(host);
        true
    }
}

/// Returns whether every server runs as a voter, and no other member is left.
pub(super) fn are_repaired(cluster: &Cluster) -> bool {
    let (nodes, hosts) = (cluster.servers.nodes(), &cluster.servers.names);
    let is_whole = |leader: &Status| hosts.iter().all(|host| is_settled(host, &nodes, leader));
    settled_leaders(&nodes).iter().any(is_whole)
}

/// The status of each node that leads and has no membership change in progress.
fn settled_leaders(nodes: &BTreeMap<String, Node>) -> Vec<Status> {
    let all = nodes.values().map(Node::status);
    all.filter(|status| status.leads && !status.members_changing).collect()
}

/// Returns whether the node that runs on `host` is a voter, and the only member at its address.
fn is_settled(host: &str, nodes: &BTreeMap<String, Node>, leader: &Status) -> bool {
    let address = format!("{host}:{PORT}");
    let listed = leader.members.iter().filter(|member| member.address == address);
    let listed = listed.map(|member| (member.id, member.voter));
    nodes.get(host).is_some_and(|node| listed.eq([(node.id(), true)]))
}
