//! What the cluster looks like.

use serde::{Deserialize, Serialize};

use crate::cluster::{Cluster, ConsistencyCheck, Member, Storage};
use crate::time::Time;

/// Cluster status as seen by the responding node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ClusterView {
    /// The cluster id, which is the same on all nodes.
    pub id: String,
    /// The id of the responding node.
    pub node: u64,
    /// The id of the leader, if this node knows it.
    pub leader: Option<u64>,
    /// This node's Raft term.
    pub term: u64,
    /// Whether a quorum is reachable, as far as this node knows.
    pub quorate: bool,
    /// The index of the last entry in this node's log.
    pub last_index: u64,
    /// The index of the last entry known to be committed.
    pub committed_index: u64,
    /// The index of the last applied entry.
    pub applied_index: u64,
    /// The index of the last entry in the latest snapshot.
    pub snapshot_index: u64,
    /// When this node wrote its latest snapshot, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot_at: Option<Time>,
    /// Milliseconds since this node last heard from the leader or, on the leader, from a quorum.
    pub last_contact_ms: Option<u64>,
    /// All members, ordered by id.
    pub members: Vec<MemberView>,
    /// The disk status of the responding node.
    #[serde(default)]
    pub storage: Storage,
    /// Whether the other voters have the same state as this node.
    #[serde(default)]
    pub agreement: ConsistencyCheck,
    /// The key that encrypts secrets, if any secrets exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_key: Option<SecretKeyView>,
    /// The maximum size of a bundle that this node accepts, in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bundle_max_size: Option<u64>,
    /// The number of active runs.
    pub runs_live: usize,
    /// The number of tasks waiting for a worker.
    pub tasks_queued: usize,
    /// The number of workers that hold a lease.
    pub workers_live: usize,
    /// With `?hash=true`, a hash of the state at `applied_index`. Every node has the same hash at
    /// the same index.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state_hash: Option<String>,
}

impl ClusterView {
    /// Builds the view from the node's status. The caller adds the fields of the replicated state.
    pub fn of(cluster: Cluster) -> Self {
        let leader = cluster.leader;
        let members = cluster.members.into_iter().map(|m| MemberView::of(m, leader)).collect();
        Self {
            id: cluster.id,
            node: cluster.node,
            leader,
            term: cluster.term,
            quorate: cluster.quorate,
            last_index: cluster.last_index,
            committed_index: cluster.committed_index,
            applied_index: cluster.applied_index,
            snapshot_index: cluster.snapshot_index,
            snapshot_at: cluster.snapshot_at.map(Time),
            last_contact_ms: cluster.last_contact_ms,
            members,
            storage: cluster.storage,
            agreement: cluster.agreement,
            secret_key: None,
            bundle_max_size: None,
            runs_live: 0,
            tasks_queued: 0,
            workers_live: 0,
            state_hash: None,
        }
    }
}

/// The key that encrypts secrets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SecretKeyView {
    /// The key id.
    pub id: String,
    /// Whether the responding node has the key. If the leader lacks it, tasks that use secrets
    /// fail.
    pub held: bool,
}

/// A cluster member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MemberView {
    /// The node id. It is never reused after the node is removed.
    pub id: u64,
    /// The address that clients and other nodes connect to.
    pub address: String,
    /// Whether the node is a voter.
    pub voter: bool,
    /// Whether the node is the leader.
    pub leader: bool,
    /// The index of the last entry known to be replicated to the node. Only the leader tracks it;
    /// the `members` endpoint returns it on any node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub matched_index: Option<u64>,
    /// Milliseconds since the node last responded to the leader; absent if it never has. Available
    /// in the same cases as `matched_index`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_contact_ms: Option<u64>,
}

impl MemberView {
    fn of(member: Member, leader: Option<u64>) -> Self {
        let Member { id, address, voter, matched_index, last_contact_ms } = member;
        Self { id, address, voter, leader: leader == Some(id), matched_index, last_contact_ms }
    }
}

/// The ids that a new node needs to join the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct JoinedView {
    /// The id of the new node.
    pub node: u64,
    /// The cluster id.
    pub cluster: String,
}

/// The server's name and version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct VersionView {
    /// Always `quorate`.
    pub name: String,
    /// The program version.
    pub version: String,
    /// The API version: `v1`.
    pub api: String,
}
