//! Membership changes. These functions run on the leader.
//!
//! A node joins as a learner. [`MemberNode`] records whether it should become a voter, so any
//! later leader can promote it once it has caught up. A learner at the address of a voter takes
//! that voter's place instead; see `tasks::replacement`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::PoisonError;
use std::time::Duration;

use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use quorate_model::command::MintNodeId;
use quorate_model::{Command, Reply, Request};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::error::ProposeError;
use crate::node::Inner;
use crate::node::status::Member;
use crate::platform::cluster_id::ClusterId;
use crate::replica::Raft;
use crate::types::{LogId, MemberNode, TypeConfig};

/// How far a learner may lag when it is promoted, so that it cannot delay commits for long.
pub(super) const LAG_ENTRIES_MAX: u64 = 100;

/// How many learners the membership lists at one address, while their node keeps joining again.
const LEARNERS_PER_ADDRESS_MAX: usize = 4;

/// The delay between retries while another change is in progress.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// How long a joint configuration may last before the leader completes the change itself. Each of
/// the two steps normally takes one commit.
const JOINT_CONFIG_MAX: Duration = Duration::from_secs(1);

/// Timeout for the changes that periodic maintenance makes.
pub(super) const MAINTENANCE_TIMEOUT: Duration = Duration::from_secs(5);

/// The ids that a node needs to join a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Joined {
    /// The id of the new node. Ids are never reused.
    pub node: u64,
    /// The id of the cluster.
    pub cluster: ClusterId,
}

pub(crate) type Change = ChangeMembers<u64, MemberNode>;

impl Inner {
    /// Adds a learner for a node that will start at `address`.
    pub(crate) async fn announce_as_leader(
        &self,
        address: &str,
        voter: bool,
        until: Instant,
    ) -> Result<Joined, ProposeError> {
        let joined = self.add_learner(address, voter, 0, until).await?;
        let mut announced = self.announced.lock().unwrap_or_else(PoisonError::into_inner);
        announced.insert(address.to_owned(), joined.node);
        Ok(joined)
    }

    /// Admits the node at `address`, as the learner that was added in advance or as a new one.
    pub(crate) async fn join_as_leader(
        &self,
        address: &str,
        voter: bool,
        until: Instant,
    ) -> Result<Joined, ProposeError> {
        let Some(node) = self.take_announced(address) else {
            // A delayed request must not remove the learner that a later request has started. The
            // learners that do not answer are removed once one does.
            return self.add_learner(address, voter, LEARNERS_PER_ADDRESS_MAX - 1, until).await;
        };
        let known = self.member(node)?;
        let wants_vote = known.wants_vote && voter;
        let member = MemberNode { wants_vote, ..known };
        // Commit even a no-op change: it proves that this node leads and has the current members.
        self.change_member(node, member, until).await?;
        tracing::info!(node, address, "previously added node joined");
        Ok(Joined { node, cluster: self.endpoint.cluster })
    }

    /// Takes the id of the learner added in advance for `address`. The id is handed out only once,
    /// even if the response seems lost, because it may have arrived.
    fn take_announced(&self, address: &str) -> Option<u64> {
        let mut announced = self.announced.lock().unwrap_or_else(PoisonError::into_inner);
        let node = announced.remove(address)?;
        // Another leader may have replaced that learner.
        self.learners_at(address).contains(&node).then_some(node)
    }

    /// Allocates an id for the node at `address`, and adds it as a learner. Removes the earlier
    /// learners at that address, except for the newest `kept`.
    async fn add_learner(
        &self,
        address: &str,
        voter: bool,
        kept: usize,
        until: Instant,
    ) -> Result<Joined, ProposeError> {
        let mint = Request::from(Command::MintNodeId(MintNodeId {}));
        let minted = self.submit(&[mint], None, until).await?;
        let Some(Ok(Reply::Minted { id: node })) =
            minted.into_iter().next().map(|c| c.answer.reply)
        else {
            return Err(ProposeError::Membership("no node id was allocated".into()));
        };
        let stale: BTreeSet<u64> = self.learners_at(address).into_iter().rev().skip(kept).collect();
        if !stale.is_empty() {
            self.change(&Change::RemoveNodes(stale), until).await?;
        }
        let member = MemberNode { address: address.to_owned(), wants_vote: voter };
        self.change(&Change::AddNodes(BTreeMap::from([(node, member)])), until).await?;
        tracing::info!(node, address, voter, "node added");
        Ok(Joined { node, cluster: self.endpoint.cluster })
    }

    /// Marks a node for promotion to voter, which happens once it has caught up.
    pub(crate) async fn promote_as_leader(
        &self,
        node: u64,
        until: Instant,
    ) -> Result<(), ProposeError> {
        let known = self.member(node)?;
        if known.wants_vote {
            return Ok(());
        }
        self.change_member(node, MemberNode { wants_vote: true, ..known }, until).await?;
        tracing::info!(node, "learner marked for promotion to voter");
        Ok(())
    }

    /// Looks up a member.
    pub(crate) fn member(&self, node: u64) -> Result<MemberNode, ProposeError> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let known = metrics.membership_config.membership().get_node(&node).cloned();
        known
            .ok_or_else(|| ProposeError::Membership(format!("node {node} is not a cluster member")))
    }

    /// Permanently removes a node, whether or not it is running.
    pub(crate) async fn remove_as_leader(
        &self,
        node: u64,
        until: Instant,
    ) -> Result<(), ProposeError> {
        let refused = |reason: String| Err(ProposeError::Membership(reason));
        let (voters, is_member) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            let membership = metrics.membership_config.membership();
            let voters: BTreeSet<u64> = membership.voter_ids().collect();
            (voters, membership.get_node(&node).is_some())
        };
        if !is_member {
            return refused(format!("node {node} is not a cluster member"));
        }
        if voters == BTreeSet::from([node]) {
            return refused(format!("cannot remove node {node}: it is the only voter"));
        }
        if node == self.id {
            // Leave this to the next leader. A node with its own removal in its log looks the same
            // as one that has not yet learned that it is a member.
            self.transfer_as_leader(None, until).await?;
            return Err(ProposeError::NoLeader { leader: None });
        }
        let id = BTreeSet::from([node]);
        let change = if voters.contains(&node) {
            self.await_quorum_without(node, &voters).await?;
            Change::RemoveVoters(id)
        } else {
            Change::RemoveNodes(id)
        };
        self.change(&change, until).await?;
        tracing::info!(node, "node removed");
        Ok(())
    }

    /// Waits until a quorum of the remaining voters responds. Without one, the removal would never
    /// finish and would block all further commits.
    async fn await_quorum_without(
        &self,
        node: u64,
        voters: &BTreeSet<u64>,
    ) -> Result<(), ProposeError> {
        let started = Instant::now();
        let remaining = voters.len() - 1;
        loop {
            if !self.raft.is_leader() {
                return Err(ProposeError::NoLeader { leader: None });
            }
            let responded = |member: &&Member| {
                voters.contains(&member.id)
                    && member.id != node
                    && member.last_contact.is_some_and(|ago| ago <= started.elapsed())
            };
            let reachable = self.status().members.iter().filter(responded).count();
            if reachable > remaining / 2 {
                return Ok(());
            }
            // Only responses since the start count. This period spans many heartbeats.
            if started.elapsed() >= self.delays.for_network(self.delays.silence_max()) {
                return Err(ProposeError::Membership(format!(
                    "removing node {node} would leave {remaining} voters with only {reachable} \
                     reachable, which is not a quorum; start the unreachable voters or remove \
                     them first"
                )));
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Transfers leadership to `to` or, by default, to the voter with the longest log.
    pub(crate) async fn transfer_as_leader(
        &self,
        to: Option<u64>,
        until: Instant,
    ) -> Result<(), ProposeError> {
        let me = self.id;
        let to = match to {
            Some(to) if to == me => return Ok(()),
            Some(to) if self.other_voters().any(|(voter, _)| voter == to) => to,
            Some(to) => {
                return Err(ProposeError::Membership(format!("node {to} is not a voter")));
            }
            None => {
                let best = self.other_voters().max_by_key(|&(_, matched)| matched);
                let none = || ProposeError::Membership("there is no other voter".into());
                best.ok_or_else(none)?.0
            }
        };
        tracing::info!(to, "transferring leadership");
        let triggered = self.raft.trigger().transfer_leader(to).await;
        triggered.map_err(|_| ProposeError::Stopping)?;
        let mut leadership = self.leadership.subscribe();
        let elsewhere = leadership
            .wait_for(|known| known.leader.as_ref().is_some_and(|&(leader, _)| leader != me));
        match tokio::time::timeout_at(until, elsewhere).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(ProposeError::Stopping),
            Err(_) => Err(ProposeError::Unknown),
        }
    }

    /// The addresses of all other nodes.
    pub(crate) fn peer_addresses(&self) -> Vec<String> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let nodes = metrics.membership_config.membership().nodes();
        nodes.filter(|&(&id, _)| id != self.id).map(|(_, node)| node.address.clone()).collect()
    }

    /// The ids and addresses of the other voters, longest log first.
    pub(crate) fn voters_by_progress(&self) -> Vec<(u64, String)> {
        let mut voters: Vec<_> = self.other_voters().collect();
        voters.sort_by_key(|&(_, matched)| std::cmp::Reverse(matched));
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let address = |(id, _)| Some((id, membership.get_node(&id)?.address.clone()));
        voters.into_iter().filter_map(address).collect()
    }

    /// The other voters, each with its matched index.
    pub(crate) fn other_voters(&self) -> impl Iterator<Item = (u64, Option<u64>)> + use<> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let matched = metrics.replication.unwrap_or_default();
        let voters: Vec<u64> = metrics.membership_config.voter_ids().collect();
        let me = self.id;
        let others = voters.into_iter().filter(move |&voter| voter != me);
        others.map(move |voter| {
            let last = matched.get(&voter).and_then(|last| last.as_ref().map(|id| id.index));
            (voter, last)
        })
    }

    fn learners_at(&self, address: &str) -> BTreeSet<u64> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let learners: BTreeSet<u64> = membership.non_write_voter_ids().collect();
        let nodes = membership.nodes().filter(|(_, node)| node.address == address);
        nodes.map(|(&id, _)| id).filter(|id| learners.contains(id)).collect()
    }

    /// Updates the record of an existing member.
    pub(crate) async fn change_member(
        &self,
        node: u64,
        member: MemberNode,
        until: Instant,
    ) -> Result<(), ProposeError> {
        let change = Change::SetNodes(BTreeMap::from([(node, member)]));
        // If the node was removed in the meantime, `SetNodes` would add it back.
        self.change_if(&change, until, || self.member(node).map(drop)).await
    }

    /// Changes the membership, waiting for any change in progress.
    pub(crate) async fn change(&self, change: &Change, until: Instant) -> Result<(), ProposeError> {
        self.change_if(change, until, || Ok(())).await
    }

    async fn change_if(
        &self,
        change: &Change,
        until: Instant,
        precondition: impl Fn() -> Result<(), ProposeError>,
    ) -> Result<(), ProposeError> {
        loop {
            precondition()?;
            let changed = self.raft.change_membership(change.clone(), false);
            let changed = tokio::time::timeout_at(until, changed).await;
            let error = match changed {
                Ok(Ok(_)) => return Ok(()),
                Ok(Err(error)) => map_change_error(error),
                Err(_) => return Err(ProposeError::Unknown),
            };
            match error {
                Some(error) => return Err(error),
                None if Instant::now() + RETRY_PAUSE < until => {
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                // Another change is still in progress.
                None => return Err(ProposeError::Overloaded),
            }
        }
    }

    /// Promotes the learners that are marked for it, have caught up and have every bundle.
    pub(crate) async fn promote_learners(&self) {
        let ready = self.with_all_bundles(ready_learners(&self.raft)).await;
        if ready.is_empty() {
            return;
        }
        tracing::info!(nodes = ?ready, "promoting caught-up learners to voters");
        self.try_change(Change::AddVoterIds(ready)).await;
    }

    /// Completes a change that a previous leader left in joint consensus. Until then, commits need
    /// a quorum of both the old and the new voters.
    pub(crate) async fn finish_change(&self, joint: &mut Option<(LogId, Instant)>) {
        let now = joint_config_entry(&self.raft);
        let since = match (*joint, now) {
            (Some((known, since)), Some(now)) if known == now => since,
            _ => Instant::now(),
        };
        *joint = now.map(|now| (now, since));
        if now.is_some() && since.elapsed() > self.delays.for_disks(JOINT_CONFIG_MAX) {
            tracing::info!("completing an interrupted membership change");
            self.try_change(Change::AddVoterIds(BTreeSet::new())).await;
        }
    }

    /// Tries a membership change once, and only logs a failure.
    async fn try_change(&self, change: Change) {
        // The change may also complete a removal, whose node must not stay as a learner.
        let changed = self.raft.change_membership(change, false);
        match tokio::time::timeout(self.delays.for_disks(MAINTENANCE_TIMEOUT), changed).await {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => tracing::debug!(%error, "membership change postponed"),
            Err(_) => tracing::debug!("no quorum for a membership change"),
        }
    }
}

/// The entry of the current joint configuration, if there is one and it is committed.
fn joint_config_entry(raft: &Raft) -> Option<LogId> {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let committed = &metrics.committed_membership_config;
    let is_joint = committed.membership().get_joint_config().len() > 1
        && committed.log_id() == metrics.membership_config.log_id();
    committed.log_id().filter(|_| is_joint)
}

fn ready_learners(raft: &Raft) -> BTreeSet<u64> {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let Some(replication) = &metrics.replication else { return BTreeSet::new() };
    let last = metrics.last_log_index.unwrap_or(0);
    let membership = metrics.membership_config.membership();
    let wants_vote = |id: &u64| membership.get_node(id).is_some_and(|node| node.wants_vote);
    let has_caught_up = |id: &u64| {
        let matched = replication.get(id).and_then(|matched| matched.as_ref());
        matched.is_some_and(|matched| matched.index + LAG_ENTRIES_MAX >= last)
    };
    // Two voters at one address would raise the quorum without adding a process.
    let address = |id: &u64| membership.get_node(id).map(|node| &node.address);
    let has_own_address =
        |id: &u64| membership.voter_ids().all(|voter| address(&voter) != address(id));
    let learners = membership.non_write_voter_ids().filter(wants_vote);
    learners.filter(has_caught_up).filter(has_own_address).collect()
}

/// Maps the error of a membership change. Returns `None` if the change should be retried.
fn map_change_error(
    error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>,
) -> Option<ProposeError> {
    let error = match error {
        RaftError::APIError(error) => error,
        RaftError::Fatal(_) => return Some(ProposeError::Stopping),
    };
    match error {
        ClientWriteError::ForwardToLeader(to) => {
            let leader = to.leader_node.map(|node| node.address);
            Some(ProposeError::NoLeader { leader })
        }
        // Another change is in progress, or ran between the two steps of this one.
        ClientWriteError::ChangeMembershipError(
            ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_),
        )
        | ClientWriteError::PreconditionFailed(_) => None,
        ClientWriteError::ChangeMembershipError(error) => {
            Some(ProposeError::Membership(error.to_string()))
        }
        ClientWriteError::LogEntryDiscarded(_) => Some(ProposeError::Unknown),
    }
}
