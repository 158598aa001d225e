//! The settings for opening a node.

use std::path::PathBuf;
use std::time::Duration;

use crate::codec::ClusterKey;
use crate::platform::cluster_id::ClusterId;

/// The default of [`Options::snapshot_after_entries`].
pub const SNAPSHOT_AFTER_DEFAULT: u64 = 200_000;

/// How to open a node.
#[derive(Clone, Debug)]
pub struct Options {
    /// The data directory, used by this node only. Created if missing.
    pub dir: PathBuf,
    /// Where the other nodes reach this one: `host:port`.
    pub advertise_address: String,
    /// Whether to create, join or resume a cluster.
    pub start: Start,
    /// The shared key that all nodes and workers authenticate with. `None` disables the check.
    pub cluster_key: Option<ClusterKey>,
    /// The heartbeat interval and election timeouts.
    pub timing: Timing,
    /// The number of entries between snapshots. This many stay readable, unless they are large.
    pub snapshot_after_entries: u64,
    /// The bytes of entries that trigger an earlier snapshot. A large state waits for up to four
    /// times as many. At least this many bytes stay readable if the entries are large.
    pub snapshot_after_bytes: u64,
    /// The size of a write-ahead log segment, in bytes.
    pub wal_segment_bytes: u64,
    /// The number of entries between state comparisons with the other voters. Each takes a copy of
    /// the state, and a few milliseconds of CPU per ten thousand live tasks.
    pub digest_every: u64,
}

impl Options {
    /// Creates options with default values.
    #[must_use]
    pub fn new(
        dir: impl Into<PathBuf>,
        advertise_address: impl Into<String>,
        start: Start,
    ) -> Self {
        Self {
            dir: dir.into(),
            advertise_address: advertise_address.into(),
            start,
            cluster_key: None,
            timing: Timing::default(),
            snapshot_after_entries: SNAPSHOT_AFTER_DEFAULT,
            snapshot_after_bytes: 64 * 1024 * 1024,
            wal_segment_bytes: 64 * 1024 * 1024,
            digest_every: 4_096,
        }
    }
}

/// How a node enters its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// Create a cluster with this node as node 1 and only voter. The directory must have no node.
    Bootstrap,
    /// Join with an id from [`ask_to_join`](crate::ask_to_join). The directory must have no node.
    Join {
        /// The newly allocated node id.
        node_id: u64,
        /// The cluster that allocated the id.
        cluster_id: ClusterId,
    },
    /// Restart an existing node. The directory must hold one.
    Resume,
}

/// The heartbeat interval and election timeouts on fast machines. Use the same values on all nodes.
///
/// The leader's lease is two thirds of `election_max`. Followers elect nobody else for that long
/// after they last heard from the leader. After the lease, each follower waits a random time between
/// half of `election_min` and another lease, and then starts an election. With the defaults, that is
/// after 275 to 400 ms of silence. A node lengthens these times when it measures slow disks, distant
/// peers or late heartbeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// The interval between heartbeats: at most a third of `election_min`.
    pub heartbeat: Duration,
    /// The lower bound of the election timeout.
    pub election_min: Duration,
    /// The upper bound of the election timeout.
    pub election_max: Duration,
}

impl Timing {
    /// How long after a heartbeat no other leader can be elected.
    pub(crate) fn lease(&self) -> Duration {
        self.election_max * 2 / 3
    }
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(50),
            election_min: Duration::from_millis(150),
            election_max: Duration::from_millis(300),
        }
    }
}
