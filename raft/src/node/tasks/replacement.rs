//! Removes the old identity of a node that lost its disk and joined again as a new member.
//!
//! A node's votes and acknowledgements belong to its data directory, so an emptied node gets a new
//! id and joins as a learner. The membership then lists two ids at one address. The id that answers
//! there is the *successor*, and the other one is *stale*. The leader exchanges them in one
//! membership change, when all of these conditions hold:
//!
//! 1. **The stale identity is gone.** The successor identifies itself on a new connection to the
//!    shared address, and the stale member has been silent for two election timeouts. Silence alone
//!    is never enough. A successor that moved to the address proves nothing about the disk of the
//!    previous owner, which may be about to announce a new address too. Moves are not stored, so a
//!    leader knows only those that its own process has seen.
//! 2. **The successor has caught up.** Its log reaches past the entry that added it, so it holds
//!    every committed entry that the stale member acknowledged before the loss.
//! 3. **The new voters have a quorum.** A majority of them is responding, and the change does not
//!    shrink the cluster below three voters.
//! 4. **Bundles stay durable.** The successor has every bundle, and so has a majority of the new
//!    voters.
//!
//! # Safety
//!
//! Raft's guarantees do not depend on condition 1. The successor never acts under the stale id (see
//! [`connect`]), so to Raft that member is a node that crashed and stays down. The exchange is an
//! ordinary joint consensus change, which needs a majority of the old voters without the stale one.
//! That majority overlaps every earlier commit and election. A cluster that has lost half of its
//! disks therefore stops; it never continues with fewer entries. Wrong evidence can only remove a
//! node that had its data, after its successor has received the same data.
//!
//! The decision follows from the membership, so any later leader makes it again. It also applies to
//! a successor that release 0.1.0 promoted beside the stale voter. The change is conditional on the
//! membership that was examined, so a concurrent join, move or removal cancels it. A successor that
//! loses its disk in turn becomes stale like its predecessor.
//!
//! If the old disk returns before the exchange, the old member answers again and the unused learner
//! is the stale one. If it returns afterwards, its peers report the removal and the node stops. An
//! outdated copy of the disk is stopped by [`peers`](crate::store::peers).

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::PoisonError;
use std::time::Duration;

use openraft::Precondition;
use openraft::async_runtime::WatchReceiver;
use quorate_model::command::RecordAudit;
use quorate_model::{Actor, AuditAction, Command, IdempotencyKey, Request};
use tokio::time::Instant;

use crate::error::ProposeError;
use crate::node::Inner;
use crate::node::membership::{Change, LAG_ENTRIES_MAX, MAINTENANCE_TIMEOUT};
use crate::node::status::{Member, Status};
use crate::transport::connection::connect;
use crate::types::LogId;

/// The fewest voters that survive a failure. Only an operator shrinks a cluster below this.
const VOTERS_MIN: usize = 3;

/// The caller's name in the audit trail. No user or token can have this name.
const ACTOR: &str = "(leader)";

/// The observations that a node keeps between rounds of maintenance.
#[derive(Debug, Default)]
pub(super) struct Replacer {
    /// The address at which this process first saw each member.
    first_addresses: BTreeMap<u64, String>,
    /// The term and the membership entry that this leader examines, and since when.
    watched: Option<((u64, LogId), Instant)>,
    /// The last logged reason to wait, by successor.
    reported: BTreeMap<u64, Obstacle>,
}

/// The facts that the leader decides on.
#[derive(Debug)]
struct Survey<'a> {
    status: &'a Status,
    /// The index of the entry that set the membership.
    membership_index: u64,
    /// How long this leader has known the membership.
    watched_for: Duration,
    /// The time without a response after which a member is silent.
    silence: Duration,
    /// The members that have changed their address.
    moved: BTreeSet<u64>,
    /// The learners that were added in advance, and whose nodes have not asked to join yet.
    expected: BTreeSet<u64>,
}

/// One membership change that removes the stale members at an address.
#[derive(Debug, PartialEq, Eq)]
struct Replacement<'a> {
    successor: &'a Member,
    stale: Vec<&'a Member>,
    /// The voters after the change.
    voters: BTreeSet<u64>,
}

/// A condition for a replacement that does not hold yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
enum Obstacle {
    #[error(
        "the node that answers moved to this address, so the other node may still have its data; \
         start that node, or remove it with `quorate cluster remove`"
    )]
    Moved,
    #[error("the new member has not caught up")]
    Lagging,
    #[error(
        "fewer than three voters would remain; run `quorate cluster promote` for a learner, or \
         `quorate cluster remove`"
    )]
    TooFewVoters,
    #[error("too few of the remaining voters are responding")]
    NoQuorum,
    #[error("the new member did not answer on a new connection")]
    Unconfirmed,
    #[error("the remaining voters are still fetching bundles")]
    Bundles,
    #[error("the membership change was not committed")]
    Uncommitted,
}

impl Replacer {
    /// Runs one round. Every node tracks addresses, because any node may lead later.
    pub(super) async fn run(&mut self, inner: &Inner) {
        // Read before the status: if the membership changes in between, the precondition fails.
        let membership = *inner.raft.metrics().borrow_watched().membership_config.log_id();
        let status = inner.status();
        let moved = self.track_addresses(&status.members);
        let can_change = status.leads && status.quorate && !status.members_changing;
        let Some(membership) = membership.filter(|_| can_change) else { return };
        let current = (status.term, membership);
        self.watched.take_if(|(known, _)| *known != current);
        let (_, since) = *self.watched.get_or_insert_with(|| (current, Instant::now()));
        let expected = {
            let announced = inner.announced.lock().unwrap_or_else(PoisonError::into_inner);
            announced.values().copied().collect()
        };
        let survey = Survey {
            status: &status,
            membership_index: membership.index,
            watched_for: since.elapsed(),
            silence: inner.delays.silence_max(),
            moved,
            expected,
        };
        for replacement in survey.replacements() {
            let result = match survey.check(&replacement) {
                Ok(()) => inner.replace(&replacement, membership).await,
                blocked => blocked,
            };
            match result {
                // The other replacements were planned for the previous membership.
                Ok(()) => return,
                Err(obstacle) => self.report(&replacement, obstacle),
            }
        }
    }

    /// Returns the members that this process has seen at more than one address.
    fn track_addresses(&mut self, members: &[Member]) -> BTreeSet<u64> {
        let is_member = |id: &u64| members.iter().any(|member| member.id == *id);
        self.first_addresses.retain(|id, _| is_member(id));
        self.reported.retain(|id, _| is_member(id));
        let has_moved = |member: &&Member| {
            let first = self.first_addresses.entry(member.id);
            *first.or_insert_with(|| member.address.clone()) != member.address
        };
        members.iter().filter(has_moved).map(|member| member.id).collect()
    }

    fn report(&mut self, replacement: &Replacement<'_>, reason: Obstacle) {
        let Member { id: successor, address, .. } = replacement.successor;
        if self.reported.insert(*successor, reason) != Some(reason) {
            let stale = replacement.stale_ids();
            tracing::info!(?stale, successor, address, %reason, "cannot remove a stale member yet");
        }
    }
}

impl<'a> Survey<'a> {
    /// Finds the addresses at which one member responds and others are silent.
    fn replacements(&self) -> Vec<Replacement<'a>> {
        let members = &self.status.members;
        let plan = |successor: &'a Member| {
            let stale: Vec<_> = members.iter().filter(|m| self.is_stale(m, successor)).collect();
            let inherits_vote = successor.wants_vote && stale.iter().any(|member| member.voter);
            let kept = members.iter().filter(|member| member.voter && !stale.contains(member));
            let voters = kept.chain(inherits_vote.then_some(successor)).map(|m| m.id).collect();
            (!stale.is_empty()).then_some(Replacement { successor, stale, voters })
        };
        members.iter().filter(|member| self.is_responding(member)).filter_map(plan).collect()
    }

    fn is_stale(&self, member: &Member, successor: &Member) -> bool {
        member.address == successor.address
            && member.last_contact.unwrap_or(self.watched_for) > self.silence
            && !self.expected.contains(&member.id)
            // Ids increase, so an older member cannot be the new identity of a voter.
            && (!member.voter || member.id < successor.id)
    }

    fn is_responding(&self, member: &Member) -> bool {
        member.last_contact.is_some_and(|ago| ago <= self.silence)
    }

    /// Checks the conditions that need no request to another node.
    fn check(&self, replacement: &Replacement<'_>) -> Result<(), Obstacle> {
        let Replacement { successor, voters, .. } = replacement;
        let Status { node: leader, members, last_index, .. } = self.status;
        let needed = self.membership_index.max(last_index.saturating_sub(LAG_ENTRIES_MAX));
        let voters_before = members.iter().filter(|member| member.voter).count();
        let responding = members.iter().filter(|m| voters.contains(&m.id) && self.is_responding(m));
        if self.moved.contains(&successor.id) {
            Err(Obstacle::Moved)
        } else if successor.id != *leader && successor.matched_index < Some(needed) {
            Err(Obstacle::Lagging)
        } else if voters.len() < voters_before.min(VOTERS_MIN) {
            Err(Obstacle::TooFewVoters)
        } else if responding.count() <= voters.len() / 2 {
            Err(Obstacle::NoQuorum)
        } else {
            Ok(())
        }
    }
}

impl Replacement<'_> {
    fn stale_ids(&self) -> Vec<u64> {
        self.stale.iter().map(|member| member.id).collect()
    }

    fn change(&self) -> Change {
        let learners = self.stale.iter().filter(|member| !member.voter).map(|member| member.id);
        Change::Batch(vec![
            Change::RemoveNodes(learners.collect()),
            Change::ReplaceAllVoters(self.voters.clone()),
        ])
    }

    /// The audit records. Their keys keep a later attempt or leader from writing them again.
    fn audit_requests(&self, leader: &str) -> Vec<Request> {
        let successor = self.successor;
        let is_promoted = !successor.voter && self.voters.contains(&successor.id);
        let removals = self.stale.iter().map(|member| ("remove", member.id));
        let request = |(verb, id): (&str, u64)| {
            let key = format!("replacement/{}/{verb}/{id}", successor.id);
            let gist = AuditAction::new(verb, "member", &id);
            Request {
                key: Some(IdempotencyKey { key, request_hash: 0 }),
                asker: Some(Actor { who: ACTOR.to_owned(), from: leader.to_owned() }),
                ..Command::NoteDeed(RecordAudit { gist }).into()
            }
        };
        removals.chain(is_promoted.then_some(("promote", successor.id))).map(request).collect()
    }
}

impl Inner {
    /// Checks the remaining conditions, and makes the change unless `membership` is outdated.
    async fn replace(
        &self,
        replacement: &Replacement<'_>,
        membership: LogId,
    ) -> Result<(), Obstacle> {
        let Member { id: successor, address, .. } = replacement.successor;
        if *successor != self.id {
            let reached = connect(&self.network, *successor, address);
            reached.await.map_err(|_| Obstacle::Unconfirmed)?;
        }
        let removes_voter = replacement.stale.iter().any(|member| member.voter);
        if removes_voter && !self.are_bundles_durable(*successor, &replacement.voters).await {
            return Err(Obstacle::Bundles);
        }
        // Write the audit records first, so that no removal goes unrecorded.
        self.audit(replacement).await.map_err(|_| Obstacle::Uncommitted)?;
        let stale = replacement.stale_ids();
        tracing::warn!(
            ?stale,
            successor,
            address,
            "removing a stale member: another node answers at its address"
        );
        let examined =
            Precondition::LastMembershipLogId { last_membership_log_id: Some(membership) };
        let changed = self.raft.change_membership_if(replacement.change(), false, [examined]);
        let changed =
            tokio::time::timeout(self.delays.for_disks(MAINTENANCE_TIMEOUT), changed).await;
        changed.ok().and_then(Result::ok).ok_or(Obstacle::Uncommitted)?;
        tracing::info!(?stale, successor, voters = ?replacement.voters, "stale member removed");
        Ok(())
    }

    async fn audit(&self, replacement: &Replacement<'_>) -> Result<(), ProposeError> {
        let until = Instant::now() + self.delays.for_disks(MAINTENANCE_TIMEOUT);
        let requests = replacement.audit_requests(&self.member(self.id)?.address);
        let committed = self.submit(&requests, None, until).await?;
        for (request, committed) in requests.into_iter().zip(committed) {
            // A client may have used the same key for another request.
            if committed.answer.reply.is_err() {
                self.submit(&[Request { key: None, ..request }], None, until).await?;
            }
        }
        Ok(())
    }
}
