//! Applies committed entries to the state, and implements openraft's state machine traits.
//!
//! Apply decodes an entry, updates the state, moves finished runs to the history, notifies
//! subscribers and responds to the proposer, in this order. Any failure here stops the node.

use std::io;
use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::{
    Arc, Mutex, MutexGuard, OnceLock, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard,
};

use futures_util::{Stream, TryStreamExt};
use openraft::alias::SnapshotOf;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use quorate_model::{
    Answer, Applied, ArchivedRun, Effect, Event, FormatVersion, LogIndex, RunId, State, UnixMs,
};
use tokio::sync::{broadcast, watch};
use tokio::time::Instant;

use crate::codec;
use crate::error::OpenError;
use crate::platform;
use crate::replica::digests::Digests;
use crate::replica::log_clock::LogClock;
use crate::store::health::Storage;
use crate::store::history::History;
use crate::store::identity::FormatMarker;
use crate::store::snapshot::{HistoryCoverage, SnapshotFile, SnapshotReader, SnapshotStore};
use crate::types::{
    LeaderId, LogEntry, LogId, RaftEntry, SnapshotMeta, StoredMembership, TypeConfig,
};

/// How many entries a subscriber to effects can lag before it must resynchronize.
const EFFECTS_BUFFERED: usize = 1024;

/// How many events a subscriber can lag before it misses some, and is notified of that.
const EVENTS_BUFFERED: usize = 8192;

/// How many entries a subscriber to archived runs can lag.
const RETIRED_BUFFERED: usize = 1024;

/// The side effects that the leader must carry out for one entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Effects {
    /// The index of the entry.
    pub index: LogIndex,
    /// The effects, in order. Never empty.
    pub effects: Vec<Effect>,
}

type Snapshot = SnapshotOf<TypeConfig, SnapshotFile>;

/// This node's copy of the state, and the channels that publish its changes.
#[derive(Debug)]
pub(crate) struct Replica {
    live: RwLock<Live>,
    pub(crate) history: History,
    /// Held during a repair of the history.
    pub(crate) repair_turn: tokio::sync::Mutex<()>,
    /// Set when a scrub has found a damaged or missing snapshot.
    pub(crate) needs_snapshot: AtomicBool,
    pub(crate) snapshots: SnapshotStore,
    pub(crate) storage: Storage,
    /// The newest snapshot.
    current: Mutex<Option<(SnapshotMeta, SnapshotFile)>>,
    pub(crate) clock: Arc<LogClock>,
    /// The last entry applied.
    pub(crate) applied: watch::Sender<LogIndex>,
    /// The leader that wrote the last entry applied.
    pub(crate) applied_leader: watch::Sender<Option<LeaderId>>,
    /// Changes when the leader has answered a follower, which then waits to apply the same entry.
    pub(crate) awaited: watch::Sender<()>,
    /// The work applied so far, and the work applied when the last snapshot started.
    totals: Mutex<(Totals, Totals)>,
    pub(crate) effects: broadcast::Sender<Arc<Effects>>,
    pub(crate) events: broadcast::Sender<(LogIndex, Event)>,
    pub(crate) retired: broadcast::Sender<Arc<Vec<ArchivedRun>>>,
    /// State digests for divergence detection.
    pub(crate) digests: Arc<Digests>,
    /// Set when the current snapshot is found to be damaged. The node then writes a new one,
    /// because there may be no other to restart from, and stops.
    pub(crate) damage: OnceLock<String>,
    /// The cluster version of the state, readable without its lock.
    cluster_version: AtomicU8,
    /// The version that a cluster founded by this process starts at; otherwise format 1.
    founding_version: FormatVersion,
    marker: FormatMarker,
}

/// The work that this process has applied.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Totals {
    /// The size of the entries.
    pub(crate) bytes: u64,
    /// The requests and events, which determine the time of a replay.
    pub(crate) steps: u64,
}

#[derive(Clone, Debug, Default)]
struct Live {
    state: State,
    last: Option<LogId>,
    membership: StoredMembership,
}

impl Replica {
    /// Loads the newest readable snapshot, which must reach `purged`, the start of the log.
    /// Blocks.
    pub(crate) fn open(
        dir: &Path,
        disk: Storage,
        purged: Option<LogId>,
        digests: Digests,
    ) -> Result<Self, OpenError> {
        let storage = |error: io::Error| OpenError::Storage(error.to_string());
        let snapshots = SnapshotStore::open(&dir.join("snapshots")).map_err(storage)?;
        let loaded = load_newest(&snapshots).map_err(storage)?;
        let (live, file) = loaded.map_or_else(Default::default, |(live, file)| (live, Some(file)));
        if live.last < purged {
            let purged = purged.map_or(0, |id| id.index);
            return Err(OpenError::Refused(format!(
                "no snapshot in {} is readable and reaches entry {purged}, up to which the log \
                 was purged: restore the directory, or remove this node from the cluster and \
                 join with an empty data directory",
                dir.join("snapshots").display()
            )));
        }
        let history = open_history(&dir.join("history"), &live, file.as_ref())?;
        history.follow(live.state.renames());
        let current = file.map(|file| (live.meta(), file));
        Ok(Self::new(live, disk, history, snapshots, current, digests))
    }

    fn new(
        live: Live,
        storage: Storage,
        history: History,
        snapshots: SnapshotStore,
        current: Option<(SnapshotMeta, SnapshotFile)>,
        digests: Digests,
    ) -> Self {
        Self {
            applied: watch::Sender::new(live.index()),
            applied_leader: watch::Sender::new(live.last.map(|id| id.leader_id)),
            clock: Arc::default(),
            cluster_version: AtomicU8::new(live.state.cluster_version().0),
            founding_version: FormatVersion::V1,
            marker: FormatMarker::default(),
            live: RwLock::new(live),
            repair_turn: tokio::sync::Mutex::default(),
            needs_snapshot: AtomicBool::new(false),
            history,
            snapshots,
            storage,
            damage: OnceLock::new(),
            current: Mutex::new(current),
            awaited: watch::Sender::default(),
            totals: Mutex::default(),
            effects: broadcast::Sender::new(EFFECTS_BUFFERED),
            events: broadcast::Sender::new(EVENTS_BUFFERED),
            retired: broadcast::Sender::new(RETIRED_BUFFERED),
            digests: Arc::new(digests),
        }
    }

    /// Makes the replica keep the format in the identity file up to date. Blocks.
    pub(crate) fn track_format(
        &mut self,
        marker: FormatMarker,
        founding: Option<FormatVersion>,
    ) -> io::Result<()> {
        self.founding_version = founding.unwrap_or_default();
        self.marker = marker;
        self.marker.raise(self.cluster_version())
    }

    pub(crate) fn cluster_version(&self) -> FormatVersion {
        FormatVersion(self.cluster_version.load(Ordering::Acquire))
    }

    /// The format of new entries.
    pub(crate) fn write_format(&self) -> FormatVersion {
        self.cluster_version().max(self.founding_version)
    }

    /// Whether this process founded the cluster and no entry has set its version yet.
    pub(crate) fn is_founding(&self) -> bool {
        self.cluster_version() < self.founding_version
    }

    /// Locks older releases out of the data directory before this node writes a snapshot or any
    /// history in the new format. Blocks, once per upgrade.
    fn note_cluster_version(&self, version: FormatVersion) -> io::Result<()> {
        if version > self.cluster_version() {
            self.storage.with_space(|| self.marker.raise(version))?;
            self.history.use_format(version).map_err(io::Error::other)?;
            self.cluster_version.store(version.0, Ordering::Release);
        }
        Ok(())
    }

    /// Runs a closure on the state under the read lock, which blocks apply.
    pub(crate) fn with_state<T>(&self, read: impl FnOnce(&State) -> T) -> T {
        read(&self.read().state)
    }

    /// A copy of the state, with its snapshot metadata.
    pub(crate) fn copy(&self) -> (SnapshotMeta, State) {
        let live = self.read().clone();
        (live.meta(), live.state)
    }

    /// The last applied entry.
    pub(crate) fn last(&self) -> Option<LogId> {
        self.read().last
    }

    /// The address of a node, if it is a member.
    pub(crate) fn address_of(&self, node: u64) -> Option<String> {
        let live = self.read();
        live.membership.membership().get_node(&node).map(|node| node.address.clone())
    }

    /// The index of the applied membership, if `node` is not in it. The node was then removed, or
    /// was added by an entry that is not applied here yet.
    pub(crate) fn absent_as_of(&self, node: u64) -> Option<u64> {
        let live = self.read();
        let entry = live.membership.log_id().as_ref()?.index;
        live.membership.membership().get_node(&node).is_none().then_some(entry)
    }

    /// Whether `node` was a member before the committed index `entry`. If it is not a member at
    /// `entry`, it was removed, because ids are never reused.
    pub(crate) fn was_member_before(&self, node: u64, entry: u64) -> bool {
        let live = self.read();
        let is_member = live.membership.membership().get_node(&node).is_some();
        is_member && live.membership.log_id().as_ref().is_some_and(|known| known.index < entry)
    }

    /// Waits until `index` is applied on this node. Returns `false` if `until` passes first.
    pub(crate) async fn wait_applied(&self, index: LogIndex, until: Instant) -> bool {
        let mut applied = self.applied.subscribe();
        let reached = applied.wait_for(|&applied| applied >= index);
        matches!(tokio::time::timeout_at(until, reached).await, Ok(Ok(_)))
    }

    /// The timestamp for a new entry.
    pub(crate) fn log_time(&self) -> UnixMs {
        // The lock keeps a reset of the log time from falling between the two reads.
        self.with_state(|state| self.clock.now(state.now()))
    }

    /// The work applied so far, and the work applied when the last snapshot started.
    pub(crate) fn totals(&self) -> (Totals, Totals) {
        *self.totals_mut()
    }

    fn totals_mut(&self) -> MutexGuard<'_, (Totals, Totals)> {
        self.totals.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The size of the newest snapshot, or 0 if it is unknown.
    pub(crate) fn snapshot_bytes(&self) -> u64 {
        self.current().as_ref().and_then(|(_, file)| file.bytes().ok()).unwrap_or(0)
    }

    /// The ids of all runs in the live state.
    pub(crate) fn live_runs(&self) -> std::collections::BTreeSet<RunId> {
        self.with_state(|state| state.runs().keys().copied().collect())
    }

    pub(crate) fn apply(&self, entry: RaftEntry) -> io::Result<Vec<Answer>> {
        let index = LogIndex(entry.log_id.index);
        let applied = match entry.payload {
            EntryPayload::Blank => self.write().advance(entry.log_id),
            EntryPayload::Membership(membership) => {
                let mut live = self.write();
                live.membership = StoredMembership::new(Some(entry.log_id), membership);
                live.advance(entry.log_id)
            }
            EntryPayload::Normal(requests) => self.apply_requests(entry.log_id, &requests)?,
        };
        let Applied {
            answers,
            effects,
            events,
            retired,
            pruned,
            expired,
            amended,
            late_reports: _,
            deeds,
        } = applied;
        self.history.store_staged().map_err(io::Error::other)?;
        if !deeds.is_empty() {
            self.history.record(&deeds).map_err(io::Error::other)?;
        }
        if !amended.is_empty() {
            self.history.amend(&amended).map_err(io::Error::other)?;
        }
        expired.iter().try_for_each(|it| self.history.expire(it)).map_err(io::Error::other)?;
        if !pruned.is_empty() {
            self.history.prune(&pruned).map_err(io::Error::other)?;
        }
        if self.digests.is_due(index) {
            self.digests.make(index, || self.with_state(State::clone));
        }
        if !retired.is_empty() && self.retired.receiver_count() > 0 {
            // Sending fails only if there is no subscriber.
            let _ = self.retired.send(Arc::new(retired));
        }
        self.publish(entry.log_id, effects, events);
        tracing::trace!(%index, answers = answers.len(), "applied");
        Ok(answers)
    }

    fn apply_requests(&self, id: LogId, requests: &LogEntry) -> io::Result<Applied> {
        let index = LogIndex(id.index);
        let entry = codec::decode_entry(requests).map_err(|error| {
            io::Error::other(format!(
                "cannot decode entry {index}: {error}; if a newer version wrote it, upgrade \
                 this node"
            ))
        })?;
        let mut live = self.write();
        live.advance(id);
        let before = live.state.now();
        // Catch a violated invariant, so that the node stops in an orderly way.
        let apply = AssertUnwindSafe(|| live.state.apply(index, entry));
        let applied = std::panic::catch_unwind(apply);
        let applied = applied.map_err(|_| {
            io::Error::other(format!(
                "entry {index} violates an invariant; the state will not be used"
            ))
        })?;
        self.history.stage(&applied.retired);
        self.history.follow(live.state.renames());
        // These rare writes happen under the lock, or the planner could answer the waits that they
        // made due from the old records.
        for report in &applied.late_reports {
            self.history.accept_late_report(report).map_err(io::Error::other)?;
        }
        if live.state.now() < before {
            self.clock.set_back();
        }
        let version = live.state.cluster_version();
        drop(live);
        let mut totals = self.totals_mut();
        totals.0.bytes += requests.0.len() as u64;
        totals.0.steps += (applied.answers.len() + applied.events.len()) as u64;
        drop(totals);
        self.note_cluster_version(version)?;
        Ok(applied)
    }

    fn publish(&self, id: LogId, effects: Vec<Effect>, events: Vec<Event>) {
        let index = LogIndex(id.index);
        if !effects.is_empty() && self.effects.receiver_count() > 0 {
            // Sending fails only if there is no subscriber.
            let _ = self.effects.send(Arc::new(Effects { index, effects }));
        }
        if self.events.receiver_count() > 0 {
            for event in events {
                let _ = self.events.send((index, event));
            }
        }
        self.publish_applied(id);
    }

    fn publish_applied(&self, id: LogId) {
        self.applied.send_replace(LogIndex(id.index));
        let leader = Some(id.leader_id);
        self.applied_leader.send_if_modified(|known| std::mem::replace(known, leader) != leader);
    }

    /// Replaces the state and the history with a snapshot. Blocks.
    fn install(&self, meta: &SnapshotMeta, file: &SnapshotFile) -> io::Result<()> {
        let mut reader = SnapshotReader::open(file)?;
        let state = reader.state()?;
        self.note_cluster_version(state.cluster_version())?;
        let live = Live { state, last: meta.last_log_id, membership: meta.last_membership.clone() };
        import_history(&self.history, &live, &mut reader)?;
        reader.end()?;
        *self.current() = Some((meta.clone(), file.clone()));
        self.snapshots.retain_from(file)?;
        let last = live.last;
        let mut current = self.write();
        if live.state.now() < current.state.now() {
            self.clock.set_back();
        }
        self.history.follow(live.state.renames());
        *current = live;
        drop(current);
        if let Some(last) = last {
            self.publish_applied(last);
        }
        tracing::info!(file = %file.path().display(), "snapshot installed");
        Ok(())
    }

    fn read(&self) -> RwLockReadGuard<'_, Live> {
        self.live.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, Live> {
        self.live.write().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn current(&self) -> MutexGuard<'_, Option<(SnapshotMeta, SnapshotFile)>> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Live {
    fn index(&self) -> LogIndex {
        LogIndex(self.last.map_or(0, |id| id.index))
    }

    fn meta(&self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.last, last_membership: self.membership.clone() }
    }

    fn advance(&mut self, id: LogId) -> Applied {
        self.last = Some(id);
        Applied::default()
    }
}

/// Loads the newest readable snapshot, if any.
fn load_newest(snapshots: &SnapshotStore) -> io::Result<Option<(Live, SnapshotFile)>> {
    for (_, file) in snapshots.list()? {
        match load(&file) {
            Ok(live) => return Ok(Some((live, file))),
            Err(error) => {
                tracing::error!(
                    file = %file.path().display(), %error,
                    "unusable snapshot; trying an older snapshot and the log"
                );
            }
        }
    }
    Ok(None)
}

fn load(file: &SnapshotFile) -> io::Result<Live> {
    let mut reader = SnapshotReader::open(file)?;
    let meta = reader.meta()?;
    let state = reader.state()?;
    reader.end()?;
    Ok(Live { state, last: meta.last_log_id, membership: meta.last_membership })
}

/// Opens the history, which must reach the index of the loaded snapshot. If it does not, and the
/// snapshot includes a history, imports that one.
fn open_history(
    dir: &Path,
    live: &Live,
    file: Option<&SnapshotFile>,
) -> Result<History, OpenError> {
    let storage = |error: String| OpenError::Storage(error);
    let open = |index| {
        let history = History::open_or_set_aside(dir, index).map_err(|error| storage(error.0))?;
        history.use_format(live.state.cluster_version()).map_err(|error| storage(error.0))?;
        Ok::<_, OpenError>(history)
    };
    let reaches =
        |history: &History| history.durable().is_ok_and(|durable| durable >= live.index());
    if let Some(file) = file {
        let mut reader = SnapshotReader::open(file).map_err(|error| storage(error.to_string()))?;
        if reader.history() != HistoryCoverage::Nothing {
            let history = open(LogIndex(0))?;
            if !reaches(&history) {
                reader.state().map_err(|error| storage(error.to_string()))?;
                import_history(&history, live, &mut reader)
                    .map_err(|error| storage(error.to_string()))?;
            }
            return Ok(history);
        }
    }
    open(live.index())
}

fn import_history(history: &History, live: &Live, reader: &mut SnapshotReader) -> io::Result<()> {
    let runs = live.state.runs().keys().copied().collect();
    let taken = match reader.history() {
        HistoryCoverage::Nothing => Ok(()),
        HistoryCoverage::Whole => history.replace(|| reader.next_record(), &runs, live.index()),
        HistoryCoverage::Remains => history.merge(|| reader.next_record(), &runs, live.index()),
    };
    taken.map_err(io::Error::other)
}

/// Adapts [`Replica`] to openraft.
#[derive(Clone, Debug)]
pub(crate) struct StateMachine(pub(crate) Arc<Replica>);

/// A copy of the state, to be written as a snapshot while apply continues.
#[derive(Debug)]
pub(crate) struct SnapshotBuilder {
    replica: Arc<Replica>,
    /// Moved out when the snapshot is built.
    live: Live,
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let live = self.0.read();
        Ok((live.last, live.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            // A new leader's blank entry writes nothing.
            if !matches!(entry.payload, EntryPayload::Blank) {
                self.0.storage.wait_for_space_to_apply().await;
            }
            let applied = self.0.apply(entry);
            let answers = applied.inspect_err(|error| {
                self.0.storage.fail(|| error.to_string());
            })?;
            if let Some(responder) = responder {
                responder.send(answers);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        let mut totals = self.0.totals_mut();
        totals.1 = totals.0;
        drop(totals);
        SnapshotBuilder { replica: Arc::clone(&self.0), live: self.0.read().clone() }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotFile,
    ) -> io::Result<()> {
        let (replica, meta) = (Arc::clone(&self.0), meta.clone());
        blocking(move || {
            let installed = replica.install(&meta, &snapshot);
            replica.storage.fail_on_error("installing a snapshot", installed)
        })
        .await
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let current = self.0.current().clone();
        Ok(current.map(|(meta, snapshot)| Snapshot { meta, snapshot }))
    }
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let (replica, live) = (Arc::clone(&self.replica), std::mem::take(&mut self.live));
        // The checkpoint writes to sled, which cannot wait for space.
        replica.storage.wait_for_space_to_apply().await;
        blocking(move || {
            let meta = live.meta();
            // Flush the history first: the snapshot allows purging the log that could repair it.
            let storage = &replica.storage;
            let durable = replica.history.checkpoint(live.index()).map_err(io::Error::other);
            storage.fail_on_error("flushing the history", durable)?;
            let written = storage.with_space(|| replica.snapshots.write(&meta, &live.state));
            let snapshot = storage.fail_on_error("writing a snapshot", written)?;
            if let Some(damage) = replica.damage.get() {
                return storage
                    .fail_on_error("reading a snapshot", Err(io::Error::other(damage.clone())));
            }
            let mut current = replica.current();
            if current.as_ref().is_none_or(|(newest, _)| newest.last_log_id <= meta.last_log_id) {
                *current = Some((meta.clone(), snapshot.clone()));
            }
            tracing::info!(file = %snapshot.path().display(), "snapshot created");
            Ok(Snapshot { meta, snapshot })
        })
        .await
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    platform::blocking(work).await.map_err(io::Error::other)?
}
