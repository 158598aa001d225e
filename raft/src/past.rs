//! The past, as far as the node keeps it: entries of the log, and states as they were.
//!
//! The log is kept from the oldest snapshot on, so a state after any entry since then can
//! be made anew. That takes as long as the replay of what lies between, on a thread of its own.

use std::io;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use quorate_model::{Entry, LogIndex, State};
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::error::ProposeError;
use crate::log_store::LogStore;
use crate::node::{Inner, Node};
use crate::snapshot::{SnapshotReader, backup};
use crate::state_machine::Replica;
use crate::types::{LeaderId, LogId, SnapshotMeta};
use crate::wal::record::Position;
use crate::{codec, machine};

/// The most entries in one answer.
pub const ENTRIES_MAX: usize = 1_000;

/// Pieces of a backup, of a mebibyte at most, that are made before they are asked for.
const PIECES_AHEAD: usize = 4;

/// Why the past cannot be shown.
#[derive(Debug, thiserror::Error)]
pub enum PastError {
    /// This node does not have the entry.
    #[error(
        "entry {asked} is not available: this node has entries {first} to {last}; use a backup \
         for earlier entries"
    )]
    NotKept {
        /// The one that was asked for.
        asked: LogIndex,
        /// The first that it has.
        first: LogIndex,
        /// The last that it has applied.
        last: LogIndex,
    },
    /// Nobody could say what is committed.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// A backup of this node would lack what others have.
    #[error(
        "this node lost finished runs and has not yet recovered them from the other nodes: take \
         the backup from another node, or try again later; if a member is permanently down, \
         remove it, because recovery waits for it"
    )]
    Refilling,
    /// The disk did not give it.
    #[error("could not read the log: {0}")]
    Storage(#[from] io::Error),
}

/// An entry that was committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Logged {
    /// Where it stands.
    pub index: LogIndex,
    /// The term of the leader that wrote it.
    pub term: u64,
    /// The node that led.
    pub leader: u64,
    /// What it says; `None` of those by which a leader begins, or the members change.
    pub entry: Option<Entry>,
}

impl Node {
    /// Entries that this node has applied, at most `limit` and [`ENTRIES_MAX`]: from `from` on, or
    /// the last. None yet of the one to come.
    ///
    /// # Errors
    ///
    /// [`PastError::NotKept`] if the log begins later, or has not got there.
    pub async fn entries(
        &self,
        from: Option<LogIndex>,
        limit: usize,
    ) -> Result<Vec<Logged>, PastError> {
        let log = self.inner.log()?;
        let (first, last) = (first(&log), *self.inner.replica.applied.borrow());
        let (limit, next) = (limit.min(ENTRIES_MAX) as u64, last.0 + 1);
        let from = from.unwrap_or_else(|| LogIndex(next.saturating_sub(limit).max(first.0)));
        if from.0 != next {
            check(from, first, last)?;
        }
        let to = from.0.saturating_add(limit).min(next);
        machine::blocking(move || read(&log, from.0, to)).await.map_err(io::Error::other)?
    }

    /// A backup of all that was committed when this was called, or of what there was after the
    /// entry `at`, as the pieces of a file. It is taken from this node, which goes on meanwhile.
    /// An error among them is the last of them.
    ///
    /// # Errors
    ///
    /// See [`PastError`].
    pub async fn backup(
        &self,
        at: Option<LogIndex>,
        deadline: Duration,
    ) -> Result<mpsc::Receiver<io::Result<Bytes>>, PastError> {
        let until = Instant::now() + deadline;
        self.catch_up(deadline).await?;
        let (replica, log) = (Arc::clone(&self.inner.replica), self.inner.log()?);
        let (meta, state) = replica.copy();
        let last = meta.last_log_id.map_or(LogIndex(0), |last| LogIndex(last.index));
        // What has left the state is in the history once its entry counts as applied.
        if !replica.wait_applied(last, until).await {
            return Err(ProposeError::NoLeader { leader: None }.into());
        }
        if let Some(at) = at {
            check(at, first(&log), last)?;
        }
        // What a single node has left is all there is.
        let has_gaps = replica.history.is_missing_runs().map_err(io::Error::other)?;
        if has_gaps && !self.inner.peers().is_empty() {
            return Err(PastError::Refilling);
        }
        Ok(machine::blocking_series(PIECES_AHEAD, move |give| {
            let (meta, state) = match at {
                Some(at) if at < last => state_at(&replica, &log, at)?,
                Some(_) | None => (meta, state),
            };
            backup::write(&meta, &state, &replica.history, give)
        }))
    }
}

impl Inner {
    fn log(&self) -> Result<LogStore, ProposeError> {
        let log = self.log.lock().unwrap_or_else(PoisonError::into_inner);
        log.clone().ok_or(ProposeError::Stopping)
    }
}

/// The first entry that is kept.
fn first(log: &LogStore) -> LogIndex {
    LogIndex(log.purged().map_or(0, |purged| purged + 1))
}

fn check(asked: LogIndex, first: LogIndex, last: LogIndex) -> Result<(), PastError> {
    if (first..=last).contains(&asked) {
        return Ok(());
    }
    Err(PastError::NotKept { asked, first, last })
}

/// Entries from one to before another. Blocks.
fn read(log: &LogStore, from: u64, to: u64) -> Result<Vec<Logged>, PastError> {
    let mut entries = Vec::new();
    let mut next = from;
    while next < to {
        let page = log.page(next, to)?;
        let Some((last, _)) = page.last() else { break };
        next = last.index + 1;
        for (position, requests) in page {
            let entry = requests.map(|requests| codec::decode_entry(&requests)).transpose();
            let entry = entry.map_err(io::Error::other)?;
            let (index, term, leader) = (LogIndex(position.index), position.term, position.node);
            entries.push(Logged { index, term, leader, entry });
        }
    }
    Ok(entries)
}

/// The state after an entry, made from the newest snapshot before it. Of the members it knows
/// those of the snapshot. Blocks.
fn state_at(replica: &Replica, log: &LogStore, at: LogIndex) -> io::Result<(SnapshotMeta, State)> {
    let snapshots = replica.snapshots.list()?;
    let (mut meta, mut state) = match snapshots.iter().find(|(index, _)| *index <= at) {
        Some((_, file)) => {
            let mut reader = SnapshotReader::open(file)?;
            (reader.meta()?, reader.state()?)
        }
        None => (SnapshotMeta::default(), State::default()),
    };
    let mut next = meta.last_log_id.map_or(0, |last| last.index + 1);
    while next <= at.0 {
        let page = log.page(next, at.0 + 1)?;
        let Some(&(Position { term, node, index }, _)) = page.last() else {
            return Err(io::Error::other(format!("entry {next} is no longer in the log")));
        };
        meta.last_log_id = Some(LogId { leader_id: LeaderId { term, node_id: node }, index });
        next = index + 1;
        for (position, requests) in page {
            if let Some(requests) = requests {
                let entry = codec::decode_entry(&requests).map_err(io::Error::other)?;
                state.apply(LogIndex(position.index), entry);
            }
        }
    }
    Ok((meta, state))
}
