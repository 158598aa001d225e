//! Peer RPC requests and responses.

use openraft::alias::VoteOf;
use openraft::raft::{
    AppendError, AppendResult, ConflictHint, SnapshotResponse, StreamAppendResult,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use quorate_model::format::since;
use serde::{Deserialize, Serialize};

use crate::store::peers::{PeerClaim, PeerWatermark};
use crate::store::snapshot::Section;
use crate::transport::append::{Append, Appended};
use crate::types::{LogId, TypeConfig, Vote};

/// A request to a peer.
#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
pub(crate) enum PeerRequest {
    /// Identifies the caller. The first request on each connection.
    Greet(PeerClaim),
    /// A pipelined append, handled in order and answered with [`PeerResponse::Stream`].
    Stream(Append),
    /// A standalone append, used for heartbeats.
    Append(Append),
    Vote(Candidacy),
    PreVote(Candidacy),
    TransferLeader(TransferLeaderRequest<TypeConfig>),
    /// A snapshot section, sent in order. The last is answered once the snapshot is installed.
    Snapshot(VoteOf<TypeConfig>, Section),
    /// Reports that the receiver has lost data: the sender recorded this watermark for it. Has no
    /// response.
    Forgot(PeerWatermark),
    /// A liveness check while the peer installs a snapshot.
    Ping,
    /// Like `Greet`, with the id of the node that the caller wants to reach. Any other node
    /// identifies itself, and then refuses all requests on the connection.
    #[serde(serialize_with = "since::<2, _, _>")]
    GreetNode((PeerClaim, u64)),
}

/// A request for a vote, in the layout that every release uses.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Candidacy {
    pub(crate) vote: Vote,
    pub(crate) last_log_id: Option<LogId>,
    /// Whether the leader of the previous term chose this candidate.
    pub(crate) leadership_transfer: bool,
}

impl From<VoteRequest<TypeConfig>> for Candidacy {
    fn from(request: VoteRequest<TypeConfig>) -> Self {
        let VoteRequest { vote, last_log_id, leadership_transfer_from } = request;
        Self { vote, last_log_id, leadership_transfer: leadership_transfer_from.is_some() }
    }
}

impl PeerRequest {
    /// For a greeting, the caller's claim and whether `node` may be the intended receiver.
    pub(crate) fn as_greeting(&self, node: u64) -> Option<(PeerClaim, bool)> {
        if let Self::GreetNode((claim, target)) = self {
            return Some((*claim, *target == node));
        }
        if let Self::Greet(claim) = self { Some((*claim, true)) } else { None }
    }

    /// Whether a node with a full disk refuses this request: it would store data or become leader.
    pub(crate) fn needs_space(&self, node: u64) -> bool {
        match self {
            Self::Stream(request) | Self::Append(request) => !request.only_establishes_leader(),
            Self::Snapshot(..) => true,
            Self::TransferLeader(request) => *request.to_node_id() == node,
            // A vote needs only a few bytes, which are still available.
            Self::Greet(_)
            | Self::GreetNode(_)
            | Self::Vote(_)
            | Self::PreVote(_)
            | Self::Forgot(_)
            | Self::Ping => false,
        }
    }
}

/// A response from a peer.
#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
pub(crate) enum PeerResponse {
    /// The responder's claim, or its watermark for the caller if the caller's claim contradicts it.
    Greeted(Result<PeerClaim, PeerWatermark>),
    Stream(StreamAppendResult<TypeConfig>),
    Append(Appended),
    Vote(VoteResponse<TypeConfig>),
    TransferLeader(TransferLeaderResponse<TypeConfig>),
    /// Ready for the next snapshot section.
    More,
    Installed(SnapshotResponse<TypeConfig>),
    /// The request failed for the given reason.
    Failed(String),
    /// Like `Greeted`, but the caller is not a member as of this committed entry.
    GreetedAbsent(PeerClaim, u64),
    Pong,
    /// Like a conflict in `Stream`, with samples of the follower's log. They save the leader a
    /// binary search for the last entry that matches.
    #[serde(serialize_with = "since::<4, _, _>")]
    Diverged((LogId, Vec<LogId>)),
}

impl PeerResponse {
    /// The response to a pipelined append.
    pub(crate) fn of_stream(result: AppendResult<TypeConfig>) -> Self {
        match result {
            Err(AppendError::Conflict { log_id, hint: Some(hint) }) => {
                Self::Diverged((log_id, hint.log_ids))
            }
            result => Self::Stream(result.map_err(Into::into)),
        }
    }

    /// The result of a pipelined append, or the response itself if it has another type.
    pub(crate) fn into_stream(self) -> Result<AppendResult<TypeConfig>, Box<Self>> {
        if let Self::Diverged((log_id, samples)) = self {
            return Ok(Err(AppendError::Conflict {
                log_id,
                hint: Some(ConflictHint::new(samples)),
            }));
        }
        let Self::Stream(result) = self else { return Err(Box::new(self)) };
        Ok(result.map_err(Into::into))
    }
}
