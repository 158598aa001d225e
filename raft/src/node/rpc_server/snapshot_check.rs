//! Compares a received snapshot with the log, before the snapshot is kept or installed.
//!
//! A kept snapshot is used at the next start, even if openraft never accepted it. It must therefore
//! come from the current leader, and no entry of the log may conflict with it. openraft also panics
//! on a snapshot that is newer than its sender's vote, which a leader of release 0.1.0 can send.
//!
//! The follower therefore first gives itself the empty append that the snapshot implies: it follows
//! the snapshot's last entry and commits it. That checks the vote, commits the entries that match,
//! and removes a conflicting tail. Its response comes only after the queued commands have run.

use std::io;

use openraft::raft::{AppendEntriesRequest, AppendError, SnapshotResponse};

use crate::replica::Raft;
use crate::types::{LogId, TypeConfig, Vote};

/// Returns the response for a snapshot that ends at `last`, or `None` if it must be installed.
pub(super) async fn answer_from_log(
    raft: &Raft,
    vote: Vote,
    last: Option<LogId>,
) -> io::Result<Option<SnapshotResponse<TypeConfig>>> {
    if last.is_some_and(|last| last.leader_id > vote.leader_id) {
        return Err(io::Error::other("the snapshot has entries of a later leader"));
    }
    let implied =
        AppendEntriesRequest { vote, prev_log_id: last, leader_commit: last, entries: Vec::new() };
    let response = raft.append_entries(implied).await.map_err(io::Error::other)?;
    if let Err(AppendError::HigherVote(vote)) = response {
        return Ok(Some(SnapshotResponse { vote }));
    }
    Ok(response.is_ok().then_some(SnapshotResponse { vote }))
}
