//! Status that is not part of the replicated state: membership, disk, metrics and worker liveness.
//!
//! The server's backend reports these values, and the views are built from them.

use std::time::Duration;

use quorate_model::{DurationMs, Entry, FormatVersion, LogIndex, UnixMs};
use serde::{Deserialize, Serialize};

/// The cluster as one node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cluster {
    /// The same for all nodes of a cluster.
    pub id: String,
    /// The node that answers.
    pub node: u64,
    /// The leader, if this node knows one.
    pub leader: Option<u64>,
    /// The term of this node.
    pub term: u64,
    /// The last entry in this node's log.
    pub last_index: u64,
    /// The last entry known to be committed.
    pub committed_index: u64,
    /// The last entry applied.
    pub applied_index: u64,
    /// The last entry that the newest snapshot covers.
    pub snapshot_index: u64,
    /// When this node wrote it.
    pub snapshot_at: Option<UnixMs>,
    /// How long ago this node heard the leader, or as leader its quorum.
    pub last_contact_ms: Option<u64>,
    /// Whether a quorum answers, as far as this node can tell.
    pub quorate: bool,
    /// Every node, by id.
    pub members: Vec<Member>,
    /// How the disk of this node is doing.
    pub storage: Storage,
    /// Whether the other voters have the state of this node.
    pub agreement: Agreement,
}

/// The result of comparing state hashes between voters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Agreement {
    /// The last log index at which a quorum had the same state as this node; 0 if there is none
    /// yet.
    pub index: u64,
    /// The ids of the nodes whose state differed in the last comparison.
    pub different: Vec<u64>,
    /// The log index at which their state differed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub different_at: Option<u64>,
}

/// The disk status of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Storage {
    /// `ok`, `low` (new work is refused), `full` (writes are refused), or `failed` (the
    /// node stops).
    pub state: String,
    /// The size of the file system that is available to the node, in bytes.
    pub bytes_total: u64,
    /// The free space, in bytes.
    pub bytes_free: u64,
    /// The slowest fsync of the log in the last one to two minutes, in milliseconds.
    pub sync_max_ms: u64,
}

/// A node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Never used again once it is removed.
    pub id: u64,
    /// Where it listens, for clients and nodes alike.
    pub address: String,
    /// Whether it has a vote.
    pub voter: bool,
    /// The last entry it is known to have; known to the leader only.
    pub matched_index: Option<u64>,
    /// How many milliseconds ago it answered; known to the leader only.
    pub last_contact_ms: Option<u64>,
}

/// A member and the release that it runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberVersion {
    /// The node id.
    pub id: u64,
    /// Where the node listens.
    pub address: String,
    /// Its package version and the newest format that it supports; `None` if it did not respond.
    pub release: Option<(String, FormatVersion)>,
}

/// An entry of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Logged {
    /// Where it stands.
    pub index: LogIndex,
    /// The term of the leader that wrote it.
    pub term: u64,
    /// The node that led.
    pub leader: u64,
    /// What it says; `None` of those by which a leader begins, or the members change.
    pub entry: Option<Entry>,
}

/// What a leader knows of a worker, and the log does not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attendance {
    /// When the worker may be given up, if nothing more is heard of it.
    pub lease_left: Duration,
    /// Whether it says that it can begin nothing.
    pub is_lacking: bool,
}

/// How a node did for a while.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Vital {
    /// When that began.
    pub at: UnixMs,
    /// Whom it knew as leader at the end of it.
    pub leader: Option<u64>,
    /// Its term at the end of it.
    pub term: u64,
    /// Whether a quorum answered whenever it looked.
    pub quorate: bool,
    /// The longest sync of its log.
    pub sync_max: DurationMs,
    /// How long a task had waited for a worker, at most.
    pub wait_max: DurationMs,
    /// How long a schedule was overdue, at most.
    pub late_max: DurationMs,
    /// What was left of the shortest lease, at least; a node that does not lead gives none.
    pub lease_min: Option<DurationMs>,
}

impl Vital {
    /// This while and the next as one.
    #[must_use]
    pub fn and(self, next: Self) -> Self {
        Self {
            at: self.at,
            leader: next.leader,
            term: next.term,
            quorate: self.quorate && next.quorate,
            sync_max: self.sync_max.max(next.sync_max),
            wait_max: self.wait_max.max(next.wait_max),
            late_max: self.late_max.max(next.late_max),
            lease_min: self.lease_min.into_iter().chain(next.lease_min).min(),
        }
    }
}
