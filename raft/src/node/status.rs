//! Builds the status report of a node from openraft's metrics.

use std::collections::BTreeSet;
use std::sync::PoisonError;
use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;

use crate::node::Inner;
use crate::node::proposals::ProposalCounts;
use crate::node::tasks::divergence::ConsistencyCheck;
use crate::platform::cluster_id::ClusterId;
use crate::store::health::StorageStatus;

/// The node and its cluster, as this node sees them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// The id of this node.
    pub node: u64,
    /// The id of its cluster.
    pub cluster: ClusterId,
    /// Its current term.
    pub term: u64,
    /// The leader, if this node knows one.
    pub leader: Option<u64>,
    /// Whether this node leads; see [`Leadership::leads`](crate::Leadership::leads).
    pub leads: bool,
    /// The last entry in its log.
    pub last_index: u64,
    /// The last entry that it knows to be committed.
    pub committed_index: u64,
    /// The last entry that it has applied.
    pub applied_index: u64,
    /// The last entry that its newest snapshot covers.
    pub snapshot_index: u64,
    /// The last entry that is purged from its log.
    pub purged_index: u64,
    /// The time since it last heard from the leader or, as leader, from a quorum.
    pub last_contact: Option<Duration>,
    /// Whether the cluster has a quorum, as far as this node can tell.
    pub quorate: bool,
    /// Every node of the cluster, by id.
    pub members: Vec<Member>,
    /// Whether a membership change is in progress. Commits then need a quorum of both the old and
    /// the new voters.
    pub members_changing: bool,
    /// Counters of the proposals made through this node as leader.
    pub proposals: ProposalCounts,
    /// The health of this node's disk.
    pub storage: StorageStatus,
    /// Whether the other voters have the same state.
    pub agreement: ConsistencyCheck,
}

/// A node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The node id, which is never reused.
    pub id: u64,
    /// The address at which peers reach the node.
    pub address: String,
    /// Whether the node is a voter in the committed membership and, during a change, in both the
    /// old and the new configuration.
    pub voter: bool,
    /// Whether the node is marked for promotion to voter, or was already promoted.
    pub wants_vote: bool,
    /// The last index replicated to the node. Known only to the leader.
    pub matched_index: Option<u64>,
    /// The time since the node last responded to the current leader, or since its disk stalled.
    /// Known only to that leader.
    pub last_contact: Option<Duration>,
}

impl Inner {
    pub(crate) fn status(&self) -> Status {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let index = |id: &Option<crate::types::LogId>| id.as_ref().map_or(0, |id| id.index);
        let leads = self.leadership.borrow().leads;
        // During a change, a node counts as a voter only if it is in both configurations. A caller
        // that waits for promotions must not see them early: while the old voters are still
        // needed, the cluster tolerates fewer failures than the new configuration suggests.
        let memberships = [&metrics.membership_config, &metrics.committed_membership_config];
        let configs = memberships.map(|stored| stored.membership().get_joint_config());
        let votes = |id: &u64| configs.iter().all(|all| all.iter().all(|one| one.contains(id)));
        let alone_in = |config: &BTreeSet<u64>| config.len() == 1 && config.contains(&self.id);
        let acked = metrics.last_quorum_acked.as_ref().map(|acked| acked.elapsed());
        let alone = configs.iter().all(|all| all.iter().all(alone_in));
        let last_contact = match metrics.state.is_leader() {
            true if alone => Some(Duration::ZERO),
            true => acked,
            false => self.contact.age(),
        };
        let fresh = last_contact.is_some_and(|age| age <= self.delays.silence_max());
        let members = metrics.membership_config.membership().nodes().map(|(&id, node)| {
            let matched = metrics.replication.as_ref().and_then(|all| all.get(&id));
            let responded_at = metrics.heartbeat.as_ref().and_then(|all| all.get(&id)?.as_ref());
            let is_leading = id == self.id && metrics.state.is_leader();
            // openraft's value for the leader itself dates from the start of its term.
            let silence = match is_leading {
                true => Some(Duration::ZERO),
                false => responded_at.map(|responded_at| responded_at.elapsed()),
            };
            Member {
                id,
                address: node.address.clone(),
                voter: votes(&id),
                wants_vote: node.wants_vote,
                matched_index: matched.and_then(|matched| matched.as_ref().map(|id| id.index)),
                // A node that completes no write is of no more use than a silent one.
                last_contact: silence.map(|it| it.max(self.stall_of(id).unwrap_or_default())),
            }
        });
        Status {
            node: self.id,
            cluster: self.endpoint.cluster,
            term: metrics.current_term,
            leader: metrics.current_leader,
            leads,
            last_index: metrics.last_log_index.unwrap_or(0),
            committed_index: index(&metrics.local_committed),
            applied_index: self.replica.applied.borrow().0,
            snapshot_index: index(&metrics.snapshot),
            purged_index: index(&metrics.purged),
            last_contact,
            quorate: metrics.running_state.is_ok()
                && metrics.current_leader.is_some()
                && (fresh || (alone && leads)),
            members: members.collect(),
            members_changing: metrics.membership_config != metrics.committed_membership_config
                || metrics.membership_config.membership().get_joint_config().len() > 1,
            proposals: self.proposals.counts(),
            storage: self.storage.status(),
            agreement: self.agreement.lock().unwrap_or_else(PoisonError::into_inner).clone(),
        }
    }
}
