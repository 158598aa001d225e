//! New clusters that go on from where another stood: from a backup, or from what is left of one
//! that has lost its quorum for good.
//!
//! The new cluster has an id of its own. Nodes of the old one that come back are refused by it,
//! and refuse it: with one id, each could have a quorum. And its entries are numbered far behind
//! those of the old, since fencing tokens and the ids of nodes and workers are numbers of
//! entries, and what the old cluster did that this one knows nothing of, others may remember.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use openraft::RaftLogReader;
use openraft::storage::RaftLogStorage;
use quorate_model::command::PauseWorkflow;
use quorate_model::{Entry, LogIndex, Request, State, UnixMs};

use crate::ClusterId;
use crate::agreement::Digests;
use crate::error::OpenError;
use crate::identity::Identity;
use crate::log_store::LogStore;
use crate::machine;
use crate::open::{FOUNDER, blocking, no_identity, refused};
use crate::snapshot::{SnapshotFile, SnapshotReader, SnapshotStore};
use crate::state_machine::Replica;
use crate::types::{LeaderId, LogId, MemberNode, Membership, SnapshotMeta, StoredMembership, Vote};
use crate::wal::WalOptions;
use crate::wal::disk::{create_directory, sync_directory};

/// What a cluster can commit in a second, at the very most: each entry waits for a disk.
const ENTRIES_PER_SECOND_MAX: u64 = 10_000;

/// The entries of a new cluster begin at a multiple of this, one free multiple further on.
const ENTRIES_APART: u64 = 1_000_000;

/// Where a node is put together before it is moved to its place.
const SITE: &str = "founding";

/// What makes a node, in the order in which it is moved: without an identity, nothing starts.
const PARTS: [&str; 3] = ["wal", "snapshots", "identity"];

/// How a cluster begins that goes on from another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Successor {
    /// Its id.
    pub cluster: ClusterId,
    /// The last entry of the old cluster that it knows of.
    pub knows: LogIndex,
    /// Its own entries come after this one.
    pub begins: LogIndex,
}

/// What a node that is stopped has of its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Remains {
    /// The node.
    pub node: u64,
    /// Its cluster.
    pub cluster: ClusterId,
    /// The term of its last entry. Of several nodes, the one with the greatest term knows most;
    /// of those, the one with the last entry.
    pub term: u64,
    /// Its last entry.
    pub last: LogIndex,
    /// The last entry that it knows to be committed.
    pub committed: LogIndex,
}

/// Makes `dir` the only node of a new cluster with what is in a backup. With `paused_by`, all its
/// workflows are paused, in that name.
///
/// # Errors
///
/// If a node lives there already, the backup is not whole, or the disk fails.
pub async fn restore(
    backup: &Path,
    dir: &Path,
    paused_by: Option<String>,
) -> Result<Successor, OpenError> {
    if PARTS.iter().chain(&["history"]).any(|part| dir.join(part).exists()) {
        let text = format!("{} already contains a node; choose an empty directory", dir.display());
        return Err(OpenError::NotHere(text));
    }
    let path = backup.to_owned();
    let opened = blocking(move || {
        let unreadable = |error: io::Error| {
            OpenError::Refused(format!("{} is not a complete backup: {error}", path.display()))
        };
        let mut reader = SnapshotFile::at(&path)
            .and_then(|file| SnapshotReader::open(&file))
            .map_err(unreadable)?;
        let meta = reader.meta().map_err(unreadable)?;
        let state = reader.state().map_err(unreadable)?;
        Ok((meta, state, reader))
    });
    let (meta, mut state, reader) = opened.await?;
    let pauses = paused_by.map(|by| pauses(&state, &by)).unwrap_or_default();
    let estate = Estate::new(&meta, &mut state, pauses, String::new());
    let meta = estate.meta();
    let write = move |store: &SnapshotStore| store.write_with_history(&meta, &state, reader);
    let cluster = estate.found(dir, write).await?;
    move_in(dir)?;
    Ok(estate.successor(cluster))
}

/// Tells what the node in `dir`, which must be stopped, has of its cluster.
///
/// # Errors
///
/// If no node lives there, it runs, or its files are refused as they would be at a start.
pub async fn remains(dir: &Path) -> Result<Remains, OpenError> {
    let dir = dir.to_owned();
    blocking(move || open_log(&dir).map(|(identity, log)| Remains::of(&identity, &log))).await
}

/// Makes the node in `dir`, which must be stopped, the only node of a new cluster, with all that
/// it has: also with entries of which it does not know whether they were committed, since the
/// others, which could tell, may have told somebody that they were. What it was before is set
/// aside, in the folder that is answered.
///
/// # Errors
///
/// If no node lives there, it runs, its files are refused as they would be at a start, or the
/// disk fails.
pub async fn recover(dir: &Path) -> Result<(Successor, PathBuf), OpenError> {
    let folder = dir.to_owned();
    let (identity, mut log) = blocking(move || open_log(&folder)).await?;
    let purged = log.get_log_state().await?.last_purged_log_id;
    let (folder, storage) = (dir.to_owned(), identity.storage().clone());
    // Nobody is there to compare states with.
    let digests = Digests::new(u64::MAX, 0);
    let replica = blocking(move || Replica::open(&folder, storage, purged, digests)).await?;
    replay(&mut log, &replica).await?;

    let (meta, mut state) = replica.copy();
    let own = meta.last_membership.membership().get_node(&identity.node());
    let address = own.map(|node| node.address.clone()).unwrap_or_default();
    let estate = Estate::new(&meta, &mut state, Vec::new(), address);
    let (meta, begins) = (estate.meta(), LogIndex(estate.last.index));
    let cluster = estate.found(dir, move |store| store.write(&meta, &state).map(drop)).await?;
    // Only now, when nothing can want for room any more: the old node, should it have to go on,
    // would take its history for whole that far.
    blocking(move || {
        let durable = replica.history.checkpoint(begins);
        replica.history.close();
        drop(log);
        durable.map_err(|error| OpenError::Storage(error.to_string()))
    })
    .await?;
    let aside = set_aside(dir)?;
    move_in(dir)?;
    // Held until here: the node cannot start meanwhile.
    drop(identity);
    Ok((estate.successor(cluster), aside))
}

fn open_log(dir: &Path) -> Result<(Identity, LogStore), OpenError> {
    let identity = Identity::open(dir).map_err(|error| no_identity(&error))?;
    let nobody = || OpenError::NotHere(format!("no node data found in {}", dir.display()));
    let identity = identity.ok_or_else(nobody)?;
    let log = LogStore::open_as(&identity, WalOptions::default());
    log.map(|log| (identity, log)).map_err(|error| refused(&error))
}

impl Remains {
    fn of(identity: &Identity, log: &LogStore) -> Self {
        let (term, last) = log.last().unwrap_or_default();
        Self {
            node: identity.node(),
            cluster: identity.cluster(),
            term,
            last: LogIndex(last),
            committed: LogIndex(log.committed().max(log.purged()).unwrap_or_default()),
        }
    }
}

/// Applies what the log has behind the state.
async fn replay(log: &mut LogStore, replica: &Replica) -> io::Result<()> {
    loop {
        let next = replica.last().map_or(0, |last| last.index + 1);
        let entries = log.limited_get_log_entries(next, u64::MAX).await?;
        if entries.is_empty() {
            return Ok(());
        }
        for entry in entries {
            replica.apply(entry)?;
        }
    }
}

fn pauses(state: &State, by: &str) -> Vec<Request> {
    let pause = |workflow| {
        let (by, reason) = (by.to_owned(), "restored from a backup".to_owned());
        quorate_model::Command::PauseWorkflow(PauseWorkflow { workflow, by, reason }).into()
    };
    state.workflows().keys().cloned().map(pause).collect()
}

/// What a new cluster begins with.
#[derive(Clone, Debug)]
struct Estate {
    knows: LogIndex,
    /// The entry that the state is as of, in a place behind all that the old cluster had.
    last: LogId,
    address: String,
}

impl Estate {
    /// Takes over a state, once `requests` are applied to it.
    fn new(
        meta: &SnapshotMeta,
        state: &mut State,
        requests: Vec<Request>,
        address: String,
    ) -> Self {
        let (term, knows) = meta.last_log_id.map_or((0, 0), |id| (id.leader_id.term, id.index));
        let now = u64::try_from(machine::wall_clock().as_millis()).unwrap_or(u64::MAX);
        let index = first_free(knows, state.now(), UnixMs(now));
        state.apply(LogIndex(index), Entry { proposed_at: state.now(), requests });
        let last = LogId { leader_id: LeaderId { term, node_id: FOUNDER }, index };
        Self { knows: LogIndex(knows), last, address }
    }

    fn meta(&self) -> SnapshotMeta {
        let founder = MemberNode { address: self.address.clone(), wants_vote: true };
        let voters = vec![[FOUNDER].into()];
        let nodes = std::collections::BTreeMap::from([(FOUNDER, founder)]);
        let membership = Membership::new(voters, nodes).expect("its voter is one of its nodes");
        SnapshotMeta {
            last_log_id: Some(self.last),
            last_membership: StoredMembership::new(Some(self.last), membership),
        }
    }

    /// Puts a node together in a folder of its own within `dir`.
    async fn found(
        &self,
        dir: &Path,
        write: impl FnOnce(&SnapshotStore) -> io::Result<()> + Send + 'static,
    ) -> Result<ClusterId, OpenError> {
        let site = dir.join(SITE);
        let begun = blocking(move || {
            if site.exists() {
                // An earlier try did not come to its end.
                fs::remove_dir_all(&site)?;
            }
            let cluster = ClusterId::random()?;
            let identity = Identity::create(&site, cluster, FOUNDER);
            let identity = identity.map_err(|error| no_identity(&error))?;
            let snapshots = SnapshotStore::open(&site.join("snapshots"));
            snapshots.and_then(|store| write(&store))?;
            let log = LogStore::open_as(&identity, WalOptions::default());
            Ok((identity, log.map_err(|error| refused(&error))?))
        });
        let (identity, mut log) = begun.await?;
        // As if it had stood for election since: the next is in a later term than any entry.
        let LeaderId { term, node_id } = self.last.leader_id;
        let vote = Vote { leader_id: LeaderId { term: term + 1, node_id }, committed: false };
        log.save_vote(&vote).await?;
        log.purge(self.last).await?;
        let cluster = identity.cluster();
        // Its last clone waits for the disk.
        blocking(move || {
            drop((log, identity));
            Ok(cluster)
        })
        .await
    }

    fn successor(&self, cluster: ClusterId) -> Successor {
        Successor { cluster, knows: self.knows, begins: LogIndex(self.last.index) }
    }
}

/// A number that no entry of the old cluster had, though it may have gone on since `at`.
fn first_free(last: u64, at: UnixMs, now: UnixMs) -> u64 {
    // A state without an entry knows no time.
    let since = if at == UnixMs(0) { 0 } else { now.since(at).0 / 1_000 };
    let last = last.saturating_add(since.saturating_mul(ENTRIES_PER_SECOND_MAX));
    (last / ENTRIES_APART).saturating_add(2).saturating_mul(ENTRIES_APART)
}

/// Moves what made a node of the folder into one beside it.
fn set_aside(dir: &Path) -> io::Result<PathBuf> {
    let aside = dir.join(format!("before-recovery-{}", machine::wall_clock().as_millis()));
    create_directory(&aside)?;
    // The identity first: what is left of the node then cannot start.
    let parts = PARTS.iter().rev().chain(&["peers"]);
    for part in parts.filter(|part| dir.join(part).exists()) {
        fs::rename(dir.join(part), aside.join(part))?;
    }
    sync_directory(&aside)?;
    sync_directory(dir)?;
    Ok(aside)
}

/// Moves the node that was put together to its place.
fn move_in(dir: &Path) -> io::Result<()> {
    let site = dir.join(SITE);
    for part in PARTS {
        fs::rename(site.join(part), dir.join(part))?;
        sync_directory(dir)?;
    }
    fs::remove_dir_all(site)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_go_on_behind_all_that_may_have_been_given() {
        let at = UnixMs(1_000_000);
        assert_eq!(first_free(5, at, at), 2_000_000);
        assert_eq!(first_free(999_999, at, UnixMs(0)), 2_000_000, "a clock that is behind");
        assert_eq!(first_free(1_000_000, at, at), 3_000_000);
        let day = UnixMs(at.0 + 86_400_000);
        assert_eq!(first_free(5, at, day), 866_000_000);
        assert_eq!(first_free(5, UnixMs(0), day), 2_000_000, "nothing was ever proposed");
        assert!(first_free(u64::MAX, at, day) >= u64::MAX / 2);
    }
}
