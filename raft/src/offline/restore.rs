//! Creates a new cluster from an old one: restore from a backup, or forced recovery from one
//! surviving node after a permanent loss of quorum.
//!
//! The new cluster has a new id, so it and any returning old nodes reject each other. With the same
//! id, both could form a quorum. Its log indexes start far above those of the old cluster. Fencing
//! tokens, node ids and worker ids are log indexes, and external systems may remember values that
//! the old cluster issued after the restored state.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use futures_util::future::BoxFuture;
use openraft::RaftLogReader;
use openraft::storage::RaftLogStorage;
use quorate_model::command::{PauseRun, PauseWorkflow, RecordAudit};
use quorate_model::{
    Actor, AuditAction, AuditRecord, Command, Entry, LogIndex, Request, State, UnixMs,
};

use crate::error::OpenError;
use crate::node::open::{FIRST_NODE_ID, blocking, holds_node, identity_error, refused};
use crate::offline::placement::{self, STAGING_DIR};
use crate::platform;
use crate::platform::cluster_id::ClusterId;
use crate::replica::digests::Digests;
use crate::replica::state_machine::Replica;
use crate::store::bundles::BundleStore;
use crate::store::founding::Founding;
use crate::store::identity::Identity;
use crate::store::log_store::LogStore;
use crate::store::snapshot::{SnapshotFile, SnapshotReader, SnapshotStore};
use crate::store::wal::WalOptions;
use crate::types::{LeaderId, LogId, MemberNode, Membership, SnapshotMeta, StoredMembership, Vote};

/// An upper bound on a cluster's commit rate, given that each entry waits for an fsync.
const ENTRIES_PER_MS_MAX: u64 = 10;

/// The time from which new clusters count their first index: 1 January 2025.
const ORIGIN: UnixMs = UnixMs(1_735_689_600_000);

/// A new cluster whose clock is behind skips this many more indexes.
const INDEX_GAP: u64 = 2_000_000;

/// The cluster that a restore or recovery created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestoredCluster {
    /// The id of the new cluster.
    pub cluster: ClusterId,
    /// The last entry of the old cluster that it includes.
    pub knows: LogIndex,
    /// The index after which its own entries start.
    pub begins: LogIndex,
}

/// A summary of a stopped node's log, for choosing the node to recover from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LocalData {
    /// The id of the node.
    pub node: u64,
    /// The id of its cluster.
    pub cluster: ClusterId,
    /// The term of its last entry. The node with the highest term, and then the highest last
    /// index, has the most complete log.
    pub term: u64,
    /// Its last entry.
    pub last: LogIndex,
    /// The last entry that it knows to be committed.
    pub committed: LogIndex,
}

/// Restores a backup into `dir`, as the only node of a new cluster. With `paused_by`, all workflows
/// and runs are paused in that name.
///
/// # Errors
///
/// Fails if `dir` already holds a node, if the backup is incomplete, or on an I/O error.
pub async fn restore(
    backup: &Path,
    dir: &Path,
    paused_by: Option<String>,
) -> Result<RestoredCluster, OpenError> {
    restore_boxed(backup, dir, paused_by, None).await
}

/// Like [`restore`], and records in the audit log that `user` restored the backup.
///
/// # Errors
///
/// As for [`restore`].
pub async fn restore_as(
    backup: &Path,
    dir: &Path,
    user: String,
    paused: bool,
) -> Result<RestoredCluster, OpenError> {
    restore_boxed(backup, dir, paused.then(|| user.clone()), Some(user)).await
}

#[inline(never)]
fn restore_boxed<'a>(
    backup: &'a Path,
    dir: &'a Path,
    paused_by: Option<String>,
    user: Option<String>,
) -> BoxFuture<'a, Result<RestoredCluster, OpenError>> {
    Box::pin(async move {
        placement::check_vacant(dir)?;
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
        let is_paused = paused_by.is_some();
        let mut requests =
            paused_by.map(|by| pauses(&state, &by, "restored from a backup")).unwrap_or_default();
        requests.extend(user.map(|who| audit_note(who, ("restore", "backup"), &meta)));
        let seed = SeedState::new(&meta, &mut state, requests, String::new())?;
        let founding = seed.founding(is_paused, None);
        let _lock = placement::begin_restore(dir, &founding)?;
        let (meta, audited) = (seed.meta(), seed.audited.clone());
        let bundles = BundleStore::new(dir);
        let write = move |store: &SnapshotStore| {
            store.write_with_history(&meta, &state, reader, &audited, &bundles)
        };
        seed.stage(dir, write).await?;
        placement::finish(dir, &founding)?;
        Ok(RestoredCluster::of(&founding))
    })
}

/// Summarizes the log of the stopped node in `dir`.
///
/// # Errors
///
/// Fails if `dir` has no node, if the node is running, or if its files fail the startup checks.
pub async fn local_data(dir: &Path) -> Result<LocalData, OpenError> {
    let dir = dir.to_owned();
    blocking(move || open_log(&dir).map(|(identity, log)| LocalData::of(&identity, &log))).await
}

/// Finishes a recovery that was interrupted after it began to move the node's files. Returns what
/// [`recover`] would have, and whether it paused the workflows.
///
/// # Errors
///
/// Fails if another process uses `dir`, or on an I/O error.
pub fn finish_recovery(dir: &Path) -> Result<Option<(RestoredCluster, PathBuf, bool)>, OpenError> {
    Ok(placement::finish_interrupted(dir)?.map(|founding| {
        let aside = dir.join(founding.aside.as_deref().unwrap_or_default());
        (RestoredCluster::of(&founding), aside, founding.is_paused)
    }))
}

/// Makes the stopped node in `dir` the only node of a new cluster.
///
/// The whole log is applied, including entries not known to be committed, because another node may
/// have acknowledged them to a client. The old files move to the folder that is returned. The
/// history and the bundles stay in place.
///
/// # Errors
///
/// Fails if `dir` has no node, if the node is running, if its files fail the startup checks, or on
/// an I/O error.
pub async fn recover(dir: &Path) -> Result<(RestoredCluster, PathBuf), OpenError> {
    recover_boxed(dir, None, false).await
}

/// Like [`recover`], and records in the audit log that `user` did it. With `paused`, all workflows
/// and runs are paused in that name.
///
/// # Errors
///
/// As for [`recover`].
pub async fn recover_as(
    dir: &Path,
    user: String,
    paused: bool,
) -> Result<(RestoredCluster, PathBuf), OpenError> {
    recover_boxed(dir, Some(user), paused).await
}

#[inline(never)]
fn recover_boxed(
    dir: &Path,
    user: Option<String>,
    is_paused: bool,
) -> BoxFuture<'_, Result<(RestoredCluster, PathBuf), OpenError>> {
    Box::pin(async move {
        if let Some((restored, aside, was_paused)) = finish_recovery(dir)?
            && (was_paused || !is_paused)
        {
            return Ok((restored, aside));
        }
        let folder = dir.to_owned();
        let (identity, mut log) = blocking(move || open_log(&folder)).await?;
        let purged = log.get_log_state().await?.last_purged_log_id;
        let (folder, storage) = (dir.to_owned(), identity.storage().clone());
        // There are no peers to compare digests with.
        let digests = Digests::new(u64::MAX, 0);
        let replica = blocking(move || Replica::open(&folder, storage, purged, digests)).await?;
        replay(&mut log, &replica).await?;

        let (meta, mut state) = replica.copy();
        let own = meta.last_membership.membership().get_node(&identity.node());
        let address = own.map(|node| node.address.clone()).unwrap_or_default();
        let paused_by = user.as_ref().filter(|_| is_paused);
        let mut requests =
            paused_by.map(|by| pauses(&state, by, "recovered from one node")).unwrap_or_default();
        requests.extend(user.map(|who| audit_note(who, ("recover", "cluster"), &meta)));
        let seed = SeedState::new(&meta, &mut state, requests, address)?;
        let aside = format!("before-recovery-{}", platform::wall_clock().as_millis());
        let founding = seed.founding(is_paused, Some(aside.clone()));
        let (meta, begins) = (seed.meta(), founding.begins);
        seed.stage(dir, move |store| store.write(&meta, &state).map(drop)).await?;
        founding.write(dir)?;
        // Checkpoint only now, when no step can run out of space. If the old node had to resume after
        // a failure, it would wrongly trust its history up to the new index.
        blocking(move || {
            let recorded = replica.history.record(&seed.audited);
            let durable = recorded.and_then(|()| replica.history.checkpoint(begins));
            replica.history.close();
            drop(log);
            durable.map_err(|error| OpenError::Storage(error.to_string()))
        })
        .await?;
        placement::finish(dir, &founding)?;
        // The lock is held until here, so that the node cannot start during the move.
        drop(identity);
        Ok((RestoredCluster::of(&founding), dir.join(aside)))
    })
}

fn open_log(dir: &Path) -> Result<(Identity, LogStore), OpenError> {
    if let Some(founding) = Founding::read(dir)?.filter(|_| !holds_node(dir)) {
        return Err(OpenError::Refused(founding.refusal(dir)));
    }
    let identity = Identity::open(dir).map_err(|error| identity_error(&error))?;
    let no_node = || OpenError::NotHere(format!("no node data found in {}", dir.display()));
    let identity = identity.ok_or_else(no_node)?;
    let log = LogStore::open_as(&identity, WalOptions::default());
    log.map(|log| (identity, log)).map_err(|error| refused(&error))
}

impl RestoredCluster {
    fn of(&Founding { cluster, knows, begins, .. }: &Founding) -> Self {
        Self { cluster, knows, begins }
    }
}

impl LocalData {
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

/// Applies the log entries that the state does not have yet.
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

/// Pauses every workflow, and every run that no workflow's pause would reach.
fn pauses(state: &State, by: &str, reason: &str) -> Vec<Request> {
    let active = state.workflows().iter().filter(|(_, workflow)| workflow.pause.is_none());
    let workflows = active.map(|(name, _)| {
        let (workflow, by, reason) = (name.clone(), by.to_owned(), reason.to_owned());
        Command::PauseWorkflow(PauseWorkflow { workflow, by, reason })
    });
    let alone = state.runs().iter().filter(|(_, run)| {
        let workflow = state.workflows().get(&run.workflow);
        run.pause.is_none() && run.parent.is_none() && workflow.is_none_or(|it| it.pause.is_some())
    });
    let runs = alone.map(|(&run, _)| {
        Command::PauseRun(PauseRun { run, by: by.to_owned(), reason: reason.to_owned() })
    });
    workflows.chain(runs).map(Request::from).collect()
}

fn audit_note(who: String, (verb, subject): (&str, &str), meta: &SnapshotMeta) -> Request {
    let gist = AuditAction::new(verb, subject, &meta.last_log_id.map_or(0, |id| id.index));
    let asker = Some(Actor { who, from: String::new() });
    Request { asker, ..Command::NoteDeed(RecordAudit { gist }).into() }
}

/// The log position and membership that a new cluster starts with.
#[derive(Clone, Debug)]
struct SeedState {
    cluster: ClusterId,
    knows: LogIndex,
    /// The log id of the initial state, above any index that the old cluster can have used.
    last: LogId,
    address: String,
    /// The audit records of the initial requests.
    audited: Vec<AuditRecord>,
}

impl SeedState {
    /// Advances `state` to the new starting index by applying `requests` there.
    fn new(
        meta: &SnapshotMeta,
        state: &mut State,
        requests: Vec<Request>,
        address: String,
    ) -> io::Result<Self> {
        let (term, knows) = meta.last_log_id.map_or((0, 0), |id| (id.leader_id.term, id.index));
        let now = u64::try_from(platform::wall_clock().as_millis()).unwrap_or(u64::MAX);
        let seen = state.rollback().map_or(knows, |rollback| rollback.seen.0.max(knows));
        let index = first_unused_index(seen, state.now(), UnixMs(now));
        state.mark_restored();
        let applied = state.apply(LogIndex(index), Entry { proposed_at: state.now(), requests });
        let last = LogId { leader_id: LeaderId { term, node_id: FIRST_NODE_ID }, index };
        let cluster = ClusterId::random()?;
        Ok(Self { cluster, knows: LogIndex(knows), last, address, audited: applied.deeds })
    }

    fn meta(&self) -> SnapshotMeta {
        let founder = MemberNode { address: self.address.clone(), wants_vote: true };
        let voters = vec![[FIRST_NODE_ID].into()];
        let nodes = std::collections::BTreeMap::from([(FIRST_NODE_ID, founder)]);
        let membership = Membership::new(voters, nodes).expect("the only voter is a member");
        SnapshotMeta {
            last_log_id: Some(self.last),
            last_membership: StoredMembership::new(Some(self.last), membership),
        }
    }

    /// Builds a node in the staging folder inside `dir`.
    async fn stage(
        &self,
        dir: &Path,
        write: impl FnOnce(&SnapshotStore) -> io::Result<()> + Send + 'static,
    ) -> Result<(), OpenError> {
        let (staging, cluster) = (dir.join(STAGING_DIR), self.cluster);
        let begun = blocking(move || {
            if staging.exists() {
                // Left over from an interrupted attempt.
                fs::remove_dir_all(&staging)?;
            }
            let identity = Identity::create(&staging, cluster, FIRST_NODE_ID);
            let identity = identity.map_err(|error| identity_error(&error))?;
            let snapshots = SnapshotStore::open(&staging.join("snapshots"));
            snapshots.and_then(|store| write(&store))?;
            let log = LogStore::open_as(&identity, WalOptions::default());
            Ok((identity, log.map_err(|error| refused(&error))?))
        });
        let (identity, mut log) = begun.await?;
        // Act as if the node had stood for election, so that its next term is above every entry's.
        let LeaderId { term, node_id } = self.last.leader_id;
        let vote = Vote { leader_id: LeaderId { term: term + 1, node_id }, committed: false };
        log.save_vote(&vote).await?;
        log.purge(self.last).await?;
        // Dropping the last clone of the log waits for the disk.
        blocking(move || {
            drop((log, identity));
            Ok(())
        })
        .await
    }

    fn founding(&self, is_paused: bool, aside: Option<String>) -> Founding {
        let (cluster, knows, begins) = (self.cluster, self.knows, LogIndex(self.last.index));
        Founding { cluster, knows, begins, is_paused, aside }
    }
}

/// An index that the old cluster cannot have reached, even if it kept running after `at`.
///
/// With a right clock, it depends on nothing but the time. It is then also above the indexes of any
/// cluster that was restored or recovered earlier, from whichever state.
fn first_unused_index(last: u64, at: UnixMs, now: UnixMs) -> u64 {
    let entries_since = |time: UnixMs| now.since(time).0.saturating_mul(ENTRIES_PER_MS_MAX);
    // A state without entries has no timestamp.
    let reachable = last.saturating_add(if at == UnixMs(0) { 0 } else { entries_since(at) });
    match entries_since(ORIGIN) {
        by_clock if by_clock > reachable && now >= at => by_clock,
        by_clock => by_clock.max(reachable.saturating_add(INDEX_GAP)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_indexes_start_above_any_that_the_old_cluster_can_have_used() {
        let at = UnixMs(1_000_000);
        assert_eq!(first_unused_index(5, at, at), 2_000_005);
        assert_eq!(first_unused_index(5, at, UnixMs(0)), 2_000_005, "a clock that is behind");
        assert_eq!(first_unused_index(5, at, UnixMs(at.0 + 1)), 2_000_015, "a second restore");
        let day = UnixMs(at.0 + 86_400_000);
        assert_eq!(first_unused_index(5, at, day), 866_000_005);
        assert_eq!(first_unused_index(5, UnixMs(0), day), 2_000_005, "nothing was ever proposed");
        assert!(first_unused_index(u64::MAX, at, day) >= u64::MAX / 2);
    }

    #[test]
    fn each_new_cluster_starts_above_the_earlier_ones_whatever_it_is_made_from() {
        let second = |n: u64| UnixMs(ORIGIN.0 + 1_000 * (50_000_000 + n));
        let restored = first_unused_index(5, second(0), second(9_000));
        let recovered = first_unused_index(restored + 100, second(9_010), second(9_020));
        let again = first_unused_index(5, second(0), second(9_040));
        let from_newer_backup = first_unused_index(900, second(8_000), second(9_060));
        let all = [restored, recovered, again, from_newer_backup];
        assert!(all.is_sorted_by(|earlier, later| earlier + 100 < *later), "{all:?}");
        assert!(first_unused_index(restored, second(9_000), second(8_000)) > restored + 100);
    }
}
