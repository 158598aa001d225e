//! The errors that callers branch on. None exposes an openraft or sled type.

use std::io;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Why a proposal, a read or a membership change failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum ProposeError {
    /// No leader accepted the request. It has no effect and is safe to retry.
    #[error("no leader: the cluster has no quorum or is electing a leader")]
    NoLeader {
        /// The address of the presumed leader, if known.
        leader: Option<String>,
    },
    /// The request was proposed, and may or may not be committed.
    #[error("the outcome is unknown: retry the request with the same idempotency key")]
    Unknown,
    /// Too many requests are queued. The request has no effect; retry later.
    #[error("too many pending requests; try again in a moment")]
    Overloaded,
    /// The request does not fit into an entry.
    #[error("request of {bytes} bytes exceeds the limit of {bytes_max}")]
    TooLarge {
        /// The encoded size of the request.
        bytes: u64,
        /// [`REQUEST_BYTES_MAX`](crate::REQUEST_BYTES_MAX).
        bytes_max: u64,
    },
    /// The membership change is not possible in the cluster's current state.
    #[error("{0}")]
    Membership(String),
    /// This node is shutting down or has stopped.
    #[error("this node is stopping")]
    Stopping,
    /// A node lacks disk space. The request has no effect; retry once space is freed.
    #[error(
        "the disk of node {node} is almost full, so requests that start work are refused; free \
         disk space on that node, lower its --min-free-disk, or transfer leadership to a node with \
         more space"
    )]
    DiskFull {
        /// The leader for a write, or the serving node for a read.
        node: u64,
    },
    /// The request needs a newer cluster version, and has no effect. The message names the nodes.
    #[error("{0}")]
    #[serde(serialize_with = "quorate_model::format::since::<2, _, _>")]
    UpgradeRequired(String),
}

impl ProposeError {
    /// Whether to retry transparently: the request had no effect, and a leader may yet be elected.
    pub(crate) fn is_no_leader(&self) -> bool {
        matches!(self, Self::NoLeader { .. })
    }
}

/// Why a node did not start.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The directory cannot be used.
    #[error("cannot use the data directory {dir}")]
    Directory {
        /// The path of the directory.
        dir: String,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
    /// The data cannot be trusted, or does not match the request. The message gives the fix.
    #[error("{0}")]
    Refused(String),
    /// The directory is in use or has no node. Its data is not at fault.
    #[error("{0}")]
    NotHere(String),
    /// The storage is damaged or failing.
    #[error("cannot open storage: {0}")]
    Storage(String),
    /// The Raft core could not be started.
    #[error("cannot start the node: {0}")]
    Raft(String),
}

impl From<io::Error> for OpenError {
    fn from(error: io::Error) -> Self {
        Self::Storage(error.to_string())
    }
}

impl OpenError {
    /// Whether the data on disk is the cause, so that a restart will not help.
    #[must_use]
    pub fn is_storage_error(&self) -> bool {
        match self {
            Self::Refused(_) | Self::Storage(_) => true,
            Self::Directory { .. } | Self::NotHere(_) | Self::Raft(_) => false,
        }
    }
}

/// Why a node could not join a cluster.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The seed node is unreachable or refused the connection.
    #[error("cannot join through {seed}: {reason}")]
    Unreachable {
        /// The address of the seed node.
        seed: String,
        /// The underlying error.
        reason: String,
    },
    /// The cluster cannot accept the node right now.
    #[error("the cluster cannot accept this node now: {0}")]
    Failed(ProposeError),
    /// The request timed out. A node id may have been allocated and left unused, which is harmless.
    #[error("{seed} did not respond within {deadline:?}")]
    Late {
        /// The address of the seed node.
        seed: String,
        /// The timeout that expired.
        deadline: Duration,
    },
}

/// The history could not be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("could not read the history: {0}")]
pub struct HistoryError(pub String);

impl From<sled::Error> for HistoryError {
    fn from(error: sled::Error) -> Self {
        Self(error.to_string())
    }
}
