//! The results of commands, as returned to the proposer and cached under idempotency keys.

use serde::{Deserialize, Serialize};

use crate::types::id::{Attempt, BackfillId, Epoch, FencingToken, RunId, UnixMs, WorkerId};
use crate::types::rejection::Rejection;
use crate::types::version_tag::VersionTag;

/// The result of an accepted command.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Reply {
    /// The command has no result value.
    Done,
    /// A workflow was stored.
    WorkflowPut {
        /// The tag of the latest version.
        tag: VersionTag,
        /// Whether that version is new.
        changed: bool,
    },
    /// A run was started.
    RunStarted {
        /// The run id from the command.
        run: RunId,
        /// The workflow version that the run executes.
        version: u32,
    },
    /// A task was assigned.
    Assigned {
        /// The attempt number.
        attempt: Attempt,
        /// The fencing token of the attempt.
        token: FencingToken,
    },
    /// A worker was registered.
    Registered {
        /// The worker id, newly allocated on a first registration.
        worker: WorkerId,
        /// The new epoch, which invalidates all earlier ones.
        epoch: Epoch,
    },
    /// A node id was allocated.
    Minted {
        /// The id, which is never reused.
        id: u64,
    },
    /// A backfill was started.
    BackfillStarted {
        /// The backfill id.
        backfill: BackfillId,
    },
    /// A setting or a pool was stored.
    SettingPut {
        /// The tag of the current version.
        tag: VersionTag,
        /// Whether that version is new.
        changed: bool,
    },
    /// An operation outside the log was claimed, and its result is not recorded yet.
    DeedBegun {
        /// Identifies the owner of the claim.
        claim: u64,
        /// When the claim expires. The owner is then presumed dead, and the key is free again.
        until: UnixMs,
    },
}

impl Reply {
    /// Returns `false` if the reply shows that the command changed nothing.
    pub(crate) fn changed(&self) -> bool {
        match self {
            Self::WorkflowPut { changed, .. } | Self::SettingPut { changed, .. } => *changed,
            Self::Done
            | Self::RunStarted { .. }
            | Self::Assigned { .. }
            | Self::Registered { .. }
            | Self::Minted { .. }
            | Self::BackfillStarted { .. }
            | Self::DeedBegun { .. } => true,
        }
    }
}

/// The answer to one request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    /// The result, for the proposer of the command.
    pub reply: Result<Reply, Rejection>,
    /// Whether this is the cached answer to an earlier request with the same idempotency key.
    pub replayed: bool,
}
