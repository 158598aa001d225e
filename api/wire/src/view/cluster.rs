//! What the cluster looks like.

use serde::{Deserialize, Serialize};

use crate::cluster::{Cluster, ConsistencyCheck, Member, MemberMeasurements, Storage};
use crate::time::Time;

/// A member counts as unreachable after this many milliseconds without a response. The leader
/// sends several heartbeats per second.
const SILENT_MS: u64 = 2_000;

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
    /// How many more voters can fail before the cluster loses its quorum. Only the leader reports
    /// it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure_tolerance: Option<u64>,
    /// The disk status of the responding node.
    #[serde(default)]
    pub storage: Storage,
    /// Whether the other voters have the same state as this node.
    #[serde(default)]
    pub agreement: ConsistencyCheck,
    /// The key that encrypts secrets, if any secrets exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_key: Option<SecretKeyView>,
    /// The ids of the keys that this node would have after a restart, newest first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_key_ids: Option<Vec<String>>,
    /// The damage to this node's history, if there is any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history_damage: Option<HistoryDamageView>,
    /// Why the responding node cannot use the object store. Absent if it can, or there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub object_store_problem: Option<String>,
    /// The evidence that the cluster was started from an old copy of its data. No task starts while
    /// this is present.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollback: Option<String>,
    /// Whether the responding node hears from the leader but cannot connect to it. It then serves
    /// only stale reads.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cut_off: bool,
    /// The maximum size of a bundle that this node accepts, in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bundle_max_size: Option<u64>,
    /// How many milliseconds the log's time is ahead of the voters' clocks, if that is a minute or
    /// more. Schedules wait until the clocks reach it, or until it is reset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log_ahead_ms: Option<u64>,
    /// Until when retention leaves a recent outage or jump of the log's time out of every age.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention_waits_until: Option<Time>,
    /// The problems that this node sees, the gravest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<super::ConditionView>,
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
        let mut members: Vec<_> =
            cluster.members.into_iter().map(|m| MemberView::of(m, leader)).collect();
        MemberView::mark_stale(&mut members);
        let leads = cluster.quorate && leader == Some(cluster.node);
        let failure_tolerance = leads.then(|| failure_tolerance(&members));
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
            failure_tolerance,
            storage: cluster.storage,
            agreement: cluster.agreement,
            secret_key: None,
            secret_key_ids: None,
            history_damage: None,
            object_store_problem: None,
            rollback: None,
            cut_off: false,
            bundle_max_size: None,
            log_ahead_ms: None,
            retention_waits_until: None,
            conditions: Vec::new(),
            runs_live: 0,
            tasks_queued: 0,
            workers_live: 0,
            state_hash: None,
        }
    }
}

/// Damage to a node's history of finished runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HistoryDamageView {
    /// A description of the records that no node has. Null while the repair is in progress.
    pub loss: Option<String>,
    /// Up to 1,000 of the runs that are known to be lost.
    pub lost_runs: Vec<quorate_model::RunId>,
    /// Whether decisions that depend on dates are postponed while this node leads.
    pub holds_decisions: bool,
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
    /// For a stale member, the id of the member that answers at its address instead. A node that
    /// lost its disk leaves such a member behind. Available in the same cases as `matched_index`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub answered_by: Option<u64>,
    /// The member's disk, distance and clock; absent while it does not answer. Only the cluster
    /// status has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub measured: Option<MemberMeasurements>,
}

impl MemberView {
    fn of(member: Member, leader: Option<u64>) -> Self {
        let Member { id, address, voter, matched_index, last_contact_ms } = member;
        let leader = leader == Some(id);
        Self {
            id,
            address,
            voter,
            leader,
            matched_index,
            last_contact_ms,
            answered_by: None,
            measured: None,
        }
    }

    /// Whether the member has recently responded to the leader, and is not stale.
    #[must_use]
    pub fn is_responding(&self) -> bool {
        self.answered_by.is_none() && self.last_contact_ms.is_some_and(|ms| ms <= SILENT_MS)
    }

    /// Sets `answered_by` from the contact times. An address belongs to the member that responded
    /// there last.
    pub fn mark_stale(members: &mut [Self]) {
        let answered_by = |member: &Self| {
            let sharing = members.iter().filter(|other| other.address == member.address);
            let contacts = sharing.filter_map(|other| Some((other.last_contact_ms?, other.id)));
            let (ms, id) = contacts.min()?;
            (id != member.id && ms <= SILENT_MS).then_some(id)
        };
        let found: Vec<_> = members.iter().map(answered_by).collect();
        members.iter_mut().zip(found).for_each(|(member, id)| member.answered_by = id);
    }
}

/// The number of responding voters beyond a quorum.
fn failure_tolerance(members: &[MemberView]) -> u64 {
    let voters = || members.iter().filter(|member| member.voter);
    let responding = voters().filter(|member| member.is_responding()).count();
    responding.saturating_sub(voters().count() / 2 + 1) as u64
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

#[cfg(test)]
mod tests {
    use super::*;

    /// The view of node 1 as the leader of voters with these addresses and contact times.
    fn leader_view(voters: &[(&str, Option<u64>)]) -> ClusterView {
        let member = |(id, &(address, last_contact_ms)): (u64, &(&str, Option<u64>))| {
            let address = address.to_owned();
            Member { id, address, voter: true, matched_index: None, last_contact_ms }
        };
        let members = (1..).zip(voters).map(member).collect();
        let leader = Cluster { node: 1, leader: Some(1), quorate: true, ..Cluster::default() };
        ClusterView::of(Cluster { members, ..leader })
    }

    #[test]
    fn failure_tolerance_counts_each_responding_address_once() {
        let (a, b) = (("a", Some(0)), ("b", Some(10)));
        assert_eq!(leader_view(&[a]).failure_tolerance, Some(0));
        assert_eq!(leader_view(&[a, b, ("c", Some(10))]).failure_tolerance, Some(1));
        assert_eq!(leader_view(&[a, b, ("c", Some(5_000))]).failure_tolerance, Some(0));
        for old_contact in [None, Some(500), Some(5_000)] {
            let view = leader_view(&[a, b, ("c", old_contact), ("c", Some(10))]);
            let stale: Vec<_> = view.members.iter().map(|member| member.answered_by).collect();
            assert_eq!((stale, view.failure_tolerance), (vec![None, None, Some(4), None], Some(0)));
        }
        let nobody_answers = leader_view(&[a, b, ("c", None), ("c", Some(5_000))]);
        assert!(nobody_answers.members.iter().all(|member| member.answered_by.is_none()));
    }
}
