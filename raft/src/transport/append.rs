//! Appends and their responses, in the layout that every release uses.

use std::collections::{BTreeMap, BTreeSet};

use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use serde::{Deserialize, Serialize};

use crate::types::{LogEntry, LogId, MemberNode, Membership, Payload, RaftEntry, TypeConfig, Vote};

/// Entries for a follower, or a heartbeat if there are none.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Append {
    pub(crate) vote: Vote,
    prev_log_id: Option<LogId>,
    entries: Vec<Entry>,
    leader_commit: Option<LogId>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Entry {
    log_id: LogId,
    payload: Content,
}

#[derive(Clone, Serialize, Deserialize)]
enum Content {
    Blank,
    Normal(LogEntry),
    Membership(Members),
}

#[derive(Clone, Serialize, Deserialize)]
struct Members {
    configs: Vec<BTreeSet<u64>>,
    nodes: BTreeMap<u64, MemberNode>,
}

impl From<AppendEntriesRequest<TypeConfig>> for Append {
    fn from(request: AppendEntriesRequest<TypeConfig>) -> Self {
        let AppendEntriesRequest { vote, prev_log_id, entries, leader_commit } = request;
        let entry = |RaftEntry { log_id, payload }| {
            let payload = match payload {
                Payload::Blank => Content::Blank,
                Payload::Normal(requests) => Content::Normal(requests),
                Payload::Membership(membership) => Content::Membership(Members {
                    configs: membership.get_joint_config().clone(),
                    nodes: membership.nodes().map(|(&id, node)| (id, node.clone())).collect(),
                }),
            };
            Entry { log_id, payload }
        };
        Self { vote, prev_log_id, entries: entries.into_iter().map(entry).collect(), leader_commit }
    }
}

impl Append {
    /// The request for openraft. `None` if a membership in it is invalid.
    pub(crate) fn into_request(self) -> Option<AppendEntriesRequest<TypeConfig>> {
        let Self { vote, prev_log_id, entries, leader_commit } = self;
        let entry = |Entry { log_id, payload }| {
            let payload = match payload {
                Content::Blank => Payload::Blank,
                Content::Normal(requests) => Payload::Normal(requests),
                Content::Membership(Members { configs, nodes }) => {
                    Payload::Membership(Membership::new(configs, nodes).ok()?)
                }
            };
            Some(RaftEntry { log_id, payload })
        };
        let entries = entries.into_iter().map(entry).collect::<Option<_>>()?;
        // A leader of release 0.1.0 that is elected again can pair its old vote with a later commit
        // index. The follower would commit entries that the later leader has replaced.
        let leader_commit = leader_commit.filter(|commit| commit.leader_id <= vote.leader_id);
        Some(AppendEntriesRequest { vote, prev_log_id, entries, leader_commit })
    }

    /// Whether there are no entries but those that a new leader must commit before it can renew
    /// leases: its blank entry, and the few uncommitted ones of its predecessors.
    pub(crate) fn only_establishes_leader(&self) -> bool {
        self.entries.iter().all(|Entry { log_id, payload }| {
            let is_inherited = log_id.leader_id != self.vote.leader_id;
            let is_committed = self.leader_commit.is_some_and(|it| log_id.index <= it.index);
            matches!(payload, Content::Blank) || is_inherited && !is_committed
        })
    }
}

/// The response to a standalone append.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Appended {
    Success,
    PartialSuccess(Option<LogId>),
    Conflict,
    HigherVote(Vote),
}

impl From<AppendResult<TypeConfig>> for Appended {
    fn from(result: AppendResult<TypeConfig>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

impl Appended {
    /// The result of an append that followed `previous` and ended at `last`. `None` if the response
    /// is impossible.
    pub(crate) fn result(
        self,
        previous: Option<LogId>,
        last: Option<LogId>,
    ) -> Option<AppendResult<TypeConfig>> {
        Some(match self {
            Self::Success => Ok(last),
            Self::PartialSuccess(matching) => Ok(matching),
            Self::Conflict => Err(AppendError::Conflict { log_id: previous?, hint: None }),
            Self::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        })
    }
}
