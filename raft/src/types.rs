//! openraft's type configuration, and aliases for its generic types.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

openraft::declare_raft_types!(
    /// The types that openraft is instantiated with.
    pub TypeConfig:
        D = LogEntry,
        R = Vec<quorate_model::Answer>,
        NodeId = u64,
        Node = MemberNode,
        AsyncRuntime = crate::platform::runtime::Runtime,
);

/// A position in the log and the leader that wrote it.
pub type LogId = openraft::alias::LogIdOf<TypeConfig>;
/// Whom a node has voted for, and whether a quorum agreed.
pub type Vote = openraft::alias::VoteOf<TypeConfig>;
/// The leader that a committed vote or an entry names.
pub type LeaderId = openraft::alias::LeaderIdOf<TypeConfig>;
/// A log entry as openraft passes it around.
pub type RaftEntry = openraft::alias::EntryOf<TypeConfig>;
/// The payload of an entry: nothing, requests, or a new membership.
pub type Payload = openraft::EntryPayload<LogEntry, Membership>;
/// The voters and learners of the cluster.
pub type Membership = openraft::Membership<u64, MemberNode>;
/// A membership and the id of the entry that set it.
pub type StoredMembership = openraft::alias::StoredMembershipOf<TypeConfig>;
/// The last log id and the membership of a snapshot.
pub type SnapshotMeta = openraft::alias::SnapshotMetaOf<TypeConfig>;
/// The callback to invoke when entries are durable.
pub type Flushed = openraft::storage::IOFlushed<TypeConfig>;
/// A handle to the running Raft node; `SM` is the state machine.
pub type Raft<SM> = openraft::Raft<TypeConfig, SM>;

/// A [`quorate_model::Entry`], encoded.
///
/// The proposer encodes an entry once (`codec` owns the format). The same reference-counted bytes
/// then go to the write-ahead log, to every follower and into each retry, and apply decodes them
/// once per node. A decoded entry would be serialized again for the log and for each follower, and
/// would use more memory.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogEntry(pub Bytes);

impl fmt::Debug for LogEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for LogEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

/// The membership's record of a node, apart from its id.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberNode {
    /// Where its peers reach it: `host:port`.
    pub address: String,
    /// Whether to promote the learner once it has caught up. Stored in the membership so that it
    /// survives a leader change.
    pub wants_vote: bool,
}

impl fmt::Display for MemberNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.address)
    }
}
