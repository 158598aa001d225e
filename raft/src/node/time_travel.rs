//! Reads committed entries, and rebuilds the state as of an earlier index for backups.
//!
//! The log is kept from the oldest snapshot on, so the state at any later index can be rebuilt by
//! replaying entries over a snapshot. The replay runs on the blocking thread pool.

use std::io;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use quorate_model::{Entry, LogIndex, State};
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::codec;
use crate::error::ProposeError;
use crate::node::{Inner, Node};
use crate::platform;
use crate::replica::state_machine::Replica;
use crate::store::history::HistoryCondition;
use crate::store::log_store::LogStore;
use crate::store::snapshot::{SnapshotReader, backup};
use crate::store::wal::record::Position;
use crate::types::{LeaderId, LogId, SnapshotMeta};

/// The most entries that one call returns.
pub const ENTRIES_MAX: usize = 1_000;

/// Backup chunks, of at most 1 MiB each, that are produced ahead of the reader.
const CHUNKS_AHEAD: usize = 4;

/// Why log entries or a backup are not available.
#[derive(Debug, thiserror::Error)]
pub enum LogReadError {
    /// This node does not have the entry.
    #[error(
        "entry {asked} is not available: this node has entries {first} to {last}; use a backup \
         for earlier entries"
    )]
    NotKept {
        /// The requested index.
        asked: LogIndex,
        /// The first index in the node's log.
        first: LogIndex,
        /// The last index that the node has applied.
        last: LogIndex,
    },
    /// The commit index could not be confirmed.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// This node is repairing its history, so its backup would be incomplete.
    #[error(
        "{}: take the backup from another node, or try again later; if a member is permanently \
         down, remove it, because recovery waits for it",
        quorate_model::plan::HISTORY_REPAIRING
    )]
    Refilling,
    /// Reading from disk failed.
    #[error("could not read the log: {0}")]
    Storage(#[from] io::Error),
}

/// A committed log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedEntry {
    /// The index of the entry.
    pub index: LogIndex,
    /// The term of the leader that wrote it.
    pub term: u64,
    /// The id of that leader.
    pub leader: u64,
    /// The requests. `None` for a new leader's blank entry and for membership changes.
    pub entry: Option<Entry>,
}

impl Node {
    /// Returns applied entries, at most `limit` and [`ENTRIES_MAX`]: those starting at `from`, or
    /// the latest. The result is empty if `from` is the next index to be applied.
    ///
    /// # Errors
    ///
    /// [`LogReadError::NotKept`] if `from` is purged or beyond the next index.
    pub async fn entries(
        &self,
        from: Option<LogIndex>,
        limit: usize,
    ) -> Result<Vec<CommittedEntry>, LogReadError> {
        let log = self.inner.log()?;
        let (first, last) = (first(&log), *self.inner.replica.applied.borrow());
        let (limit, next) = (limit.min(ENTRIES_MAX) as u64, last.0 + 1);
        let from = from.unwrap_or_else(|| LogIndex(next.saturating_sub(limit).max(first.0)));
        if from.0 != next {
            check(from, first, last)?;
        }
        let to = from.0.saturating_add(limit).min(next);
        platform::blocking(move || read(&log, from.0, to)).await.map_err(io::Error::other)?
    }

    /// Returns the term and the index of the last applied entry.
    #[must_use]
    pub fn last_applied(&self) -> (u64, LogIndex) {
        let last = self.inner.replica.last();
        last.map_or((0, LogIndex(0)), |id| (id.leader_id.term, LogIndex(id.index)))
    }

    /// Whether this node has applied an entry of `term` at `index`. A purged entry counts.
    ///
    /// # Errors
    ///
    /// Fails if the log cannot be read.
    pub async fn has_applied(&self, term: u64, index: LogIndex) -> Result<bool, LogReadError> {
        match self.entries(Some(index), 1).await {
            Ok(found) => Ok(found.first().is_some_and(|entry| entry.term == term)),
            Err(LogReadError::NotKept { first, .. }) => Ok(index < first),
            Err(error) => Err(error),
        }
    }

    /// Streams a backup from this node, which keeps running. It has everything committed before
    /// this call, or the state at index `at`. An error item ends the stream, for example if a
    /// bundle is missing from [`bundles`](Self::bundles).
    ///
    /// # Errors
    ///
    /// See [`LogReadError`].
    pub async fn backup(
        &self,
        at: Option<LogIndex>,
        deadline: Duration,
    ) -> Result<mpsc::Receiver<io::Result<Bytes>>, LogReadError> {
        self.backup_boxed(at, deadline).await
    }

    #[inline(never)]
    fn backup_boxed(
        &self,
        at: Option<LogIndex>,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<mpsc::Receiver<io::Result<Bytes>>, LogReadError>> {
        Box::pin(async move {
            let until = Instant::now() + deadline;
            self.catch_up(deadline).await?;
            // Damage that is found during the download could only abort it.
            let node = self.clone();
            let verify = platform::blocking(move || {
                let began = std::time::Instant::now();
                node.history().scrub(&mut |_| began.elapsed() < deadline / 2);
            });
            verify.await.map_err(io::Error::other)?;
            if self.history().condition() == HistoryCondition::Repairing {
                return Err(LogReadError::Refilling);
            }
            let (replica, log) = (Arc::clone(&self.inner.replica), self.inner.log()?);
            let (meta, state) = replica.copy();
            let last = meta.last_log_id.map_or(LogIndex(0), |last| LogIndex(last.index));
            // Runs that left the state are in the history only once their entry counts as applied.
            if !replica.wait_applied(last, until).await {
                return Err(ProposeError::NoLeader { leader: None }.into());
            }
            if let Some(at) = at {
                check(at, first(&log), last)?;
            }
            let (store, listed) = (self.inner.bundles.clone(), state.bundles().clone());
            Ok(platform::blocking_series(CHUNKS_AHEAD, move |emit| {
                let (meta, state) = match at {
                    Some(at) if at < last => state_at(&replica, &log, at)?,
                    Some(_) | None => (meta, state),
                };
                // An earlier state may list bundles that have been collected since.
                let ids = state.bundles().keys().copied().filter(|id| listed.contains_key(id));
                let ids: Vec<_> = ids.collect();
                backup::write(&meta, &state, &replica.history, (&store, &ids), emit)
            }))
        })
    }
}

impl Inner {
    pub(super) fn log(&self) -> Result<LogStore, ProposeError> {
        let log = self.log.lock().unwrap_or_else(PoisonError::into_inner);
        log.clone().ok_or(ProposeError::Stopping)
    }
}

/// The first index that is not purged.
fn first(log: &LogStore) -> LogIndex {
    LogIndex(log.purged().map_or(0, |purged| purged + 1))
}

fn check(asked: LogIndex, first: LogIndex, last: LogIndex) -> Result<(), LogReadError> {
    if (first..=last).contains(&asked) {
        return Ok(());
    }
    Err(LogReadError::NotKept { asked, first, last })
}

/// Reads the entries in `from..to`. Blocks.
fn read(log: &LogStore, from: u64, to: u64) -> Result<Vec<CommittedEntry>, LogReadError> {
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
            entries.push(CommittedEntry { index, term, leader, entry });
        }
    }
    Ok(entries)
}

/// Rebuilds the state at `at` from the newest snapshot before it. The membership stays that of the
/// snapshot. Blocks.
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
