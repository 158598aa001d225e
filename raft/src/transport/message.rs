//! What peers ask each other, and what they answer.

use openraft::alias::VoteOf;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendResult,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use serde::{Deserialize, Serialize};

use crate::peers::{Past, Standing};
use crate::snapshot::Section;
use crate::types::TypeConfig;

/// A question to a peer.
#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
pub(crate) enum PeerAsk {
    /// Who asks: the first question on each connection.
    Greet(Standing),
    /// One of a series, to be handled in order; answered with [`PeerTold::Stream`].
    Stream(AppendEntriesRequest<TypeConfig>),
    /// By itself: a heartbeat.
    Append(AppendEntriesRequest<TypeConfig>),
    Vote(VoteRequest<TypeConfig>),
    PreVote(VoteRequest<TypeConfig>),
    TransferLeader(TransferLeaderRequest<TypeConfig>),
    /// A piece of a snapshot, in order; the last is answered when all is installed.
    Snapshot(VoteOf<TypeConfig>, Section),
    /// What is remembered of it, and is not so. Not answered.
    Forgot(Past),
    /// Whether it is still there, while it installs a snapshot.
    Ping,
}

impl PeerAsk {
    /// Whether it is refused by a node without room: what is to be stored, and to lead.
    pub(crate) fn takes_room(&self, node: u64) -> bool {
        match self {
            Self::Stream(request) | Self::Append(request) => !request.entries.is_empty(),
            Self::Snapshot(..) => true,
            Self::TransferLeader(request) => *request.to_node_id() == node,
            // A vote takes a few bytes, which are there.
            Self::Greet(_) | Self::Vote(_) | Self::PreVote(_) | Self::Forgot(_) | Self::Ping => {
                false
            }
        }
    }
}

/// What a peer answers.
#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
pub(crate) enum PeerTold {
    /// Who answers, or what is remembered of who asked, and is not so.
    Greeted(Result<Standing, Past>),
    Stream(StreamAppendResult<TypeConfig>),
    Append(AppendEntriesResponse<TypeConfig>),
    Vote(VoteResponse<TypeConfig>),
    TransferLeader(TransferLeaderResponse<TypeConfig>),
    /// More sections, please.
    More,
    Installed(SnapshotResponse<TypeConfig>),
    /// It cannot, and why.
    Failed(String),
    /// As `Greeted`, and that who asked is no member as of this committed entry.
    GreetedAbsent(Standing, u64),
    Pong,
}
