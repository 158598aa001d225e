//! Tracks whether each member's disk completes writes, and which peers the member can reach.
//!
//! Heartbeats show only that a process is alive, and that the leader can connect to it. A member
//! whose disk hangs still answers them, and a leader whose port is closed still sends them. Members
//! therefore exchange their [`Fitness`] in every probe.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::node::status::Status;
use crate::node::{Inner, Node};

/// How often [`Node::stalled`] checks the disk.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// How long probes of the leader must fail. One lost packet takes less.
const CUT_OFF_AFTER: Duration = Duration::from_secs(3);

/// A member's report about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Fitness {
    /// The random value that identifies the start of its process.
    pub(crate) mark: u64,
    /// How long a write of its log has been pending, if its disk is stalled.
    pub(crate) stalled_for: Option<Duration>,
    /// The peers that did not answer its last probe.
    pub(crate) unreached: BTreeSet<u64>,
    /// Whether it has a leader with a quorum.
    pub(crate) is_quorate: bool,
}

/// The result of the last probe of each peer.
#[derive(Debug, Default)]
pub(crate) struct Probed(Mutex<BTreeMap<u64, Finding>>);

#[derive(Debug)]
enum Finding {
    /// The peer has answered no probe since this time.
    Silent(Instant),
    Answered(Option<Fitness>, Instant),
}

impl Probed {
    pub(crate) fn note_answer(&self, peer: u64, fitness: Option<Fitness>) {
        self.lock().insert(peer, Finding::Answered(fitness, Instant::now()));
    }

    pub(crate) fn note_silence(&self, peer: u64) {
        let mut found = self.lock();
        if !matches!(found.get(&peer), Some(Finding::Silent(_))) {
            found.insert(peer, Finding::Silent(Instant::now()));
        }
    }

    /// Discards a silence that says nothing about the present.
    pub(crate) fn forget_silence(&self, peer: u64) {
        self.lock().retain(|&id, found| id != peer || !matches!(found, Finding::Silent(_)));
    }

    /// The last report of a peer and its age, unless the peer has been silent since.
    pub(crate) fn report_of(&self, peer: u64) -> Option<(Fitness, Duration)> {
        match self.lock().get(&peer)? {
            Finding::Answered(fitness, at) => Some((fitness.clone()?, at.elapsed())),
            Finding::Silent(_) => None,
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Finding>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Inner {
    pub(crate) fn fitness(&self) -> Fitness {
        let is_quorate = self.status().quorate;
        let found = self.probed.lock();
        let silent = found.iter().filter(|(_, found)| matches!(found, Finding::Silent(_)));
        Fitness {
            mark: self.peers.claim().past.mark,
            stalled_for: self.storage.stalled_for(),
            unreached: silent.map(|(&peer, _)| peer).collect(),
            is_quorate,
        }
    }

    /// Notes whether a peer that was just probed stands outside this node's quorum.
    pub(crate) fn judge_standing(&self, peer: u64) {
        let Status { quorate, leader, .. } = self.status();
        let is_alone = match self.probed.lock().get(&peer) {
            Some(Finding::Answered(fitness, _)) => {
                fitness.as_ref().is_some_and(|it| !it.is_quorate)
            }
            Some(Finding::Silent(_)) | None => true,
        };
        self.peers.set_outsider(peer, is_alone && quorate && leader != Some(peer));
    }

    /// How long a member's disk has been stalled, as far as this node knows.
    pub(crate) fn stall_of(&self, member: u64) -> Option<Duration> {
        if member == self.id {
            return self.storage.stalled_for();
        }
        self.probed.report_of(member)?.0.stalled_for
    }
}

impl Node {
    /// How long a write of this node's log has been pending, if that is 5 s or more.
    #[must_use]
    pub fn stalled_for(&self) -> Option<Duration> {
        self.inner.storage.stalled_for()
    }

    /// Whether this node follows a leader to which it cannot connect, so that it can forward nothing.
    #[must_use]
    pub fn is_cut_off(&self) -> bool {
        let leader = self.inner.leadership.borrow().leader.as_ref().map(|&(id, _)| id);
        let found = self.inner.probed.lock();
        let finding = leader.and_then(|leader| found.get(&leader));
        matches!(finding, Some(Finding::Silent(since)) if since.elapsed() >= CUT_OFF_AFTER)
    }

    /// Whether another node has led this one since it started.
    #[must_use]
    pub fn has_followed(&self) -> bool {
        self.inner.contact.last().is_some()
    }

    /// Completes once this node's disk is [stalled](Self::stalled_for).
    pub async fn stalled(&self) {
        while self.stalled_for().is_none() {
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }
}
