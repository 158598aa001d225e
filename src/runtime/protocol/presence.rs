//! The state that a worker reports. The leader compares it with its own state, because either side
//! may have been restored or copied.

use quorate_model::{Dispatch, LogIndex, WorkerProfile};
use quorate_raft::ClusterId;
use serde::{Deserialize, Serialize};

/// A committed entry of a cluster's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The cluster. A restore or a recovery makes a new one.
    pub cluster: ClusterId,
    /// The term of the entry.
    pub term: u64,
    /// The index of the entry.
    pub index: LogIndex,
    /// Proves that a leader sent the position. Any worker could otherwise stop the cluster.
    pub tag: u128,
}

/// A worker's first message on a connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Presence {
    /// The worker's settings. A restart can change them within one registration.
    pub profile: WorkerProfile,
    /// The last position that the worker has received.
    pub position: Option<Position>,
    /// Whether its registration was granted in another boot or to another folder. The worker is
    /// then either that one after a reboot, or a copy of it.
    pub has_moved: bool,
    /// The attempts that it runs, if it has no lease.
    pub attempts: Vec<Dispatch>,
}
