//! Status that is not part of the replicated state: membership, disk, metrics and worker liveness.
//!
//! The server's backend reports these values, and the views are built from them.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_model::command::RESET_MIN;
use quorate_model::{DurationMs, Entry, FormatVersion, LogIndex, UnixMs};
use serde::{Deserialize, Serialize};

/// The cluster as one node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cluster {
    /// The cluster ID.
    pub id: String,
    /// The ID of this node.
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
    /// When this node wrote that snapshot.
    pub snapshot_at: Option<UnixMs>,
    /// Milliseconds since this node heard from the leader or, on the leader, from a quorum.
    pub last_contact_ms: Option<u64>,
    /// Whether a quorum is reachable, as far as this node knows.
    pub quorate: bool,
    /// All members, sorted by ID.
    pub members: Vec<Member>,
    /// This node's disk status.
    pub storage: Storage,
    /// Whether the other voters have the same state as this node.
    pub agreement: ConsistencyCheck,
}

/// The result of comparing state hashes between voters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ConsistencyCheck {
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
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Storage {
    /// `ok`, `low` (new work is refused), `full` (writes are refused), `stalled` (a write has
    /// been pending for 5 s), or `failed` (the node stops).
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
    /// The node ID. It is never reused.
    pub id: u64,
    /// The address for both clients and other nodes.
    pub address: String,
    /// Whether the node is a voter.
    pub voter: bool,
    /// The last entry known to be replicated to the node. Only the leader knows this.
    pub matched_index: Option<u64>,
    /// Milliseconds since the node last responded. Only the leader knows this.
    pub last_contact_ms: Option<u64>,
}

/// One node's measurements of the members and of the time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Measurements {
    /// The measurements of each member, by id.
    pub members: BTreeMap<u64, MemberMeasurements>,
    /// The time that the next entry would get.
    pub log_time: UnixMs,
    /// The time that the clocks of a quorum show, if they agree.
    pub agreed_time: Option<UnixMs>,
}

impl Measurements {
    /// How far the log's time is ahead of the clocks, if that is enough to stop schedules.
    #[must_use]
    pub fn log_ahead(&self) -> Option<DurationMs> {
        Some(self.log_time.since(self.agreed_time?)).filter(|ahead| *ahead >= RESET_MIN)
    }
}

/// A member's disk, distance and clock, as the responding node has measured them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MemberMeasurements {
    /// Its slowest fsync of the log in the last one to two minutes, or else its last one, in
    /// microseconds. Null for a release before 0.4.0.
    pub sync_us: Option<u64>,
    /// The round trip from the responding node, in microseconds.
    pub round_trip_us: u64,
    /// How many milliseconds its clock is ahead of the cluster's time; negative if it is behind.
    /// Null until the clocks of a quorum are known.
    pub clock_offset_ms: Option<i64>,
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
pub struct CommittedEntry {
    /// The log index.
    pub index: LogIndex,
    /// The term of the leader that wrote it.
    pub term: u64,
    /// The ID of that leader.
    pub leader: u64,
    /// The payload. `None` for a leader's initial entry and for membership changes.
    pub entry: Option<Entry>,
}

/// Worker liveness that only the leader knows. It is not in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WorkerLiveness {
    /// Time until the worker's lease expires, unless it is renewed.
    pub lease_left: Duration,
    /// Whether the worker reports that it cannot start tasks.
    pub is_lacking: bool,
}

/// A sample of a node's health over an interval.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MetricsSample {
    /// The start of the interval.
    pub at: UnixMs,
    /// The known leader at the end of the interval.
    pub leader: Option<u64>,
    /// The term at the end of the interval.
    pub term: u64,
    /// Whether a quorum was reachable at every check.
    pub quorate: bool,
    /// The slowest fsync of the log.
    pub sync_max: DurationMs,
    /// The longest time that a task had waited for a worker.
    pub wait_max: DurationMs,
    /// The longest time that a schedule was overdue.
    pub late_max: DurationMs,
    /// The shortest remaining lease. Only the leader reports it.
    pub lease_min: Option<DurationMs>,
}

impl MetricsSample {
    /// Merges this sample with the next one.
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
