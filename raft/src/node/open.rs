//! Node startup: opens the directory, the log and the state, and spawns the background tasks.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use openraft::RaftMetrics;
use openraft::alias::WatchReceiverOf;
use openraft::async_runtime::WatchReceiver;
use openraft::storage::RaftLogStorage;
use openraft::{Config, SnapshotPolicy};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::ClusterId;
use crate::address::tell_address;
use crate::agreement::{Digests, watch_agreement};
use crate::codec::Credentials;
use crate::error::OpenError;
use crate::identity::{Identity, IdentityError};
use crate::leadership::watch_leadership;
use crate::log_store::LogStore;
use crate::machine;
use crate::network::{Network, remind_others};
use crate::node::{Inner, Node, Raft};
use crate::options::{Options, Start};
use crate::peers::Peers;
use crate::proposals::run_batcher;
use crate::refill::refill_history;
use crate::standby::watch_room;
use crate::state_machine::{Replica, StateMachine};
use crate::types::{LogId, MemberNode, TypeConfig};
use crate::wal::WalOptions;
use crate::wall::watch_clock;

/// The id of the node that creates a cluster. Log entries allocate all other ids, from 2 up.
pub(crate) const FOUNDER: u64 = 1;

/// How often to check for learners to promote, snapshots to take and log entries to purge.
const MAINTENANCE_INTERVAL: Duration = Duration::from_millis(100);

/// An idle node takes a snapshot at this fraction of the usual entry or byte threshold, to shorten
/// the replay at its next start.
const IDLE_ENTRIES_DIVISOR: u64 = 4;
const IDLE_BYTES_DIVISOR: u64 = 16;

/// How long a node must see little traffic to count as idle.
const IDLE_AFTER: Duration = Duration::from_secs(5);

/// This many entries or bytes within one [`MAINTENANCE_INTERVAL`] count as busy. Bytes matter because
/// one entry can hold many requests.
const BUSY_ENTRIES: u64 = 10;
const BUSY_BYTES: u64 = 16 * 1024;

pub(crate) async fn open(options: Options) -> Result<Node, OpenError> {
    let (dir, start) = (options.dir.clone(), options.start);
    let identity = blocking(move || open_identity(&dir, start)).await?;
    let storage = identity.storage().clone();
    storage.room_to_start().await;
    let wal = WalOptions { segment_bytes: options.wal_segment_bytes, ..WalOptions::default() };
    let mut log = {
        let identity = identity.clone();
        blocking(move || LogStore::open_as(&identity, wal).map_err(|error| refused(&error))).await?
    };
    let log_state = log.get_log_state().await;
    let purged = log_state.map_err(|e| OpenError::Storage(e.to_string()))?.last_purged_log_id;
    let digests = Digests::new(options.digest_every, log.committed().unwrap_or(0));
    let dir = options.dir.clone();
    let marker = identity.format_marker();
    let replica = blocking(move || {
        let mut replica = Replica::open(&dir, storage, purged, digests)?;
        replica.track_format(marker, start == Start::Bootstrap)?;
        Ok(replica)
    });
    let replica = Arc::new(replica.await?);

    let (id, cluster) = (identity.node(), identity.cluster());
    let peers = Arc::new(Peers::open(&identity).map_err(|error| refused(&error))?);
    let credentials = Credentials { cluster, key: options.cluster_key };
    let network = Network::new(credentials, Arc::clone(&replica), Arc::clone(&peers));
    let raft = start_raft(&options, id, log.clone(), network).await?;
    if id == FOUNDER {
        bootstrap_cluster(&raft, &options.advertise_address).await?;
    }
    let election_max = options.timing.election_max;
    let inner = Inner::new((id, credentials), election_max, raft, replica, peers, log);
    let inner = Arc::new(inner);
    start_tasks(&inner, &options);
    tracing::info!(node = id, %cluster, dir = %options.dir.display(), "node opened");
    Ok(Node { inner })
}

fn open_identity(dir: &Path, start: Start) -> Result<Identity, OpenError> {
    match start {
        Start::Bootstrap => {
            let cluster = ClusterId::random().map_err(|source| OpenError::Directory {
                dir: dir.display().to_string(),
                source,
            })?;
            Identity::create(dir, cluster, FOUNDER).map_err(|error| no_identity(&error))
        }
        Start::Join { node_id, cluster_id } => {
            Identity::create(dir, cluster_id, node_id).map_err(|error| no_identity(&error))
        }
        Start::Resume => resident(dir)?.ok_or_else(|| {
            OpenError::NotHere(format!(
                "no node data found in {}: create a cluster or join one",
                dir.display()
            ))
        }),
    }
}

/// Opens the identity of the node in `dir`, if any. The directory stays locked while it is held.
///
/// # Errors
///
/// Fails if another process has the directory open, or if its contents cannot be trusted.
pub fn resident(dir: &Path) -> Result<Option<Identity>, OpenError> {
    Identity::open(dir).map_err(|error| no_identity(&error))
}

/// Whether `dir` holds a node, which must then be opened with [`Start::Resume`].
#[must_use]
pub fn holds_node(dir: &Path) -> bool {
    dir.join("identity").exists()
}

async fn start_raft(
    options: &Options,
    id: u64,
    log: LogStore,
    network: Network,
) -> Result<Raft, OpenError> {
    let raft_error = |error: &dyn std::error::Error| OpenError::Raft(error.to_string());
    let config = config(options, network.credentials.cluster).validate();
    let config = config.map_err(|error| raft_error(&error))?;
    let machine = StateMachine(Arc::clone(&network.replica));
    let raft = Raft::new(id, Arc::new(config), network, log, machine).await;
    raft.map_err(|error| OpenError::Storage(error.to_string()))
}

fn config(options: &Options, cluster: ClusterId) -> Config {
    let millis = |span: Duration| u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
    // After the last heartbeat, openraft waits for this lease plus a random election timeout.
    let lease = millis(options.timing.lease());
    Config {
        cluster_name: cluster.to_string(),
        heartbeat_interval: millis(options.timing.heartbeat),
        election_timeout_min: millis(options.timing.election_min / 2),
        election_timeout_max: lease,
        max_payload_entries: 1_000,
        // Send a snapshot only if the entries that a follower needs are purged, never for lag.
        replication_lag_threshold: u64::MAX / 2,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(options.snapshot_after_entries),
        // Only `shorten_log` purges the log, because it knows what the snapshots need.
        max_in_snapshot_log_to_keep: u64::MAX,
        // `network` has its own timeouts for each step of a transfer.
        install_snapshot_timeout: 3_600_000,
        // A node that reconnects must not depose the leader.
        enable_pre_vote: Some(true),
        // A restarted leader has lost its in-memory state, so it must win a new election.
        enable_leader_restore: Some(false),
        quorum_loss_probe_interval: Some(2 * lease),
        // Replicate entries in parallel with the local disk write.
        broadcast_submitted_on_append: Some(true),
        backoff: "20ms 40ms ...400ms".to_owned(),
        ..Config::default()
    }
}

/// Makes this node the only voter of a new cluster. Does nothing if an earlier start did that.
async fn bootstrap_cluster(raft: &Raft, address: &str) -> Result<(), OpenError> {
    let founded = raft.is_initialized().await.map_err(|e| OpenError::Raft(e.to_string()))?;
    if founded {
        return Ok(());
    }
    let founder = MemberNode { address: address.to_owned(), wants_vote: true };
    let members = std::collections::BTreeMap::from([(FOUNDER, founder)]);
    raft.initialize(members).await.map_err(|error| OpenError::Raft(error.to_string()))
}

fn start_tasks(inner: &Arc<Inner>, options: &Options) {
    let raft = || inner.raft.clone();
    let replica = Arc::clone(&inner.replica);
    inner.spawn(run_batcher(Arc::clone(&inner.proposals), raft(), Arc::clone(&replica)));
    inner.spawn(watch_leadership(raft(), replica, inner.leadership.clone()));
    inner.spawn(refill_history(Arc::downgrade(inner)));
    inner.spawn(watch_room(Arc::downgrade(inner)));
    inner.spawn(watch_agreement(Arc::downgrade(inner)));
    inner.spawn(watch_clock(Arc::downgrade(inner)));
    inner.spawn(remind_others(Arc::downgrade(inner)));
    inner.spawn(tell_address(Arc::downgrade(inner), options.advertise_address.clone()));
    let (after_bytes, look_back) = (options.snapshot_after_bytes, options.snapshot_after_entries);
    let node = Arc::downgrade(inner);
    inner.spawn(async move {
        let mut progress = Progress::default();
        loop {
            tokio::time::sleep(MAINTENANCE_INTERVAL).await;
            let Some(inner) = node.upgrade() else { return };
            run_maintenance(&inner, after_bytes, look_back, &mut progress).await;
        }
    });
    let node = Arc::downgrade(inner);
    let failure = wait_for_failure(inner.raft.metrics(), inner.storage.failed());
    // Not one of the node's own tasks, because it stops them. It does not keep the node alive.
    machine::spawn(async move {
        let reason = failure.await;
        let Some(inner) = node.upgrade() else { return };
        if !inner.stopping.is_cancelled() {
            tracing::error!(reason, "stopping the node: its storage failed");
            inner.stop(reason).await;
        }
    });
}

/// Waits for a fatal failure of the storage or the Raft core, and returns its cause.
async fn wait_for_failure(
    mut metrics: WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>,
    mut storage: watch::Receiver<Option<String>>,
) -> String {
    loop {
        // Prefer the storage's error, which is more specific.
        let failed = storage.borrow_and_update().clone();
        if let Some(failed) = failed {
            return failed;
        }
        let failed = metrics.borrow_watched().running_state.clone().err();
        if let Some(failed) = failed {
            return failed.to_string();
        }
        // A stopping core releases the log first and reports its error afterwards.
        let changed = tokio::select! {
            changed = metrics.changed() => changed.is_ok(),
            Ok(()) = storage.changed() => true,
        };
        if !changed {
            let last = metrics.borrow_watched().running_state.clone().err();
            return last.map_or_else(|| "the Raft core has stopped".to_owned(), |e| e.to_string());
        }
    }
}

/// The state that maintenance keeps between rounds.
#[derive(Debug, Default)]
struct Progress {
    /// The index of the newest snapshot.
    snapshot: u64,
    /// The applied index, the bytes since the last snapshot, and when the node was last busy.
    applied: u64,
    bytes: u64,
    busy_at: Option<Instant>,
    /// The current joint configuration, and when it was first seen.
    joint: Option<(LogId, Instant)>,
}

impl Progress {
    /// Records the current progress, and returns whether the node is idle.
    fn is_idle(&mut self, applied: u64, bytes: u64, now: Instant) -> bool {
        if applied >= self.applied.saturating_add(BUSY_ENTRIES)
            || bytes >= self.bytes.saturating_add(BUSY_BYTES)
        {
            self.busy_at = Some(now);
        }
        (self.applied, self.bytes) = (applied, bytes);
        self.busy_at.is_none_or(|at| now.duration_since(at) >= IDLE_AFTER)
    }
}

/// Runs one round of maintenance.
async fn run_maintenance(inner: &Inner, snapshot_after_bytes: u64, look_back: u64, progress: &mut Progress) {
    if inner.leadership.borrow().leads {
        inner.promote_learners().await;
        inner.finish_change(&mut progress.joint).await;
    }
    let newest = inner.raft.metrics().borrow_watched().snapshot.map_or(0, |id| id.index);
    if newest > progress.snapshot {
        progress.snapshot = newest;
        purge_log(inner, look_back).await;
    }
    let applied = inner.replica.applied.borrow().0;
    let (entries, bytes) = (applied.saturating_sub(newest), inner.replica.bytes_since_snapshot());
    let is_idle = progress.is_idle(applied, bytes, Instant::now());
    let is_long =
        entries > look_back / IDLE_ENTRIES_DIVISOR || bytes > snapshot_after_bytes / IDLE_BYTES_DIVISOR;
    if bytes > snapshot_after_bytes || (is_idle && is_long) || inner.replica.damage.get().is_some()
    {
        // If the core is gone, the node stops anyway.
        let _ = inner.raft.trigger().snapshot().await;
    }
}

/// Purges the log up to the oldest retained snapshot. That snapshot and the remaining log rebuild
/// the state if a newer snapshot is damaged. The history is durable up to every snapshot.
async fn purge_log(inner: &Inner, look_back: u64) {
    let snapshots = inner.replica.snapshots.clone();
    match machine::blocking(move || snapshots.retain(look_back)).await {
        Ok(Ok(Some(oldest))) => {
            tracing::info!(upto = oldest.0, "purging the log");
            // If the core is gone, the node stops anyway.
            let _ = inner.raft.trigger().purge_log(oldest.0).await;
        }
        Ok(Ok(None)) => {}
        Ok(Err(error)) => tracing::warn!(%error, "could not remove old snapshots"),
        Err(error) => tracing::warn!(%error, "could not remove old snapshots"),
    }
}

pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, OpenError> + Send + 'static,
) -> Result<T, OpenError> {
    let done = machine::blocking(work).await;
    done.map_err(|error| OpenError::Storage(error.to_string()))?
}

pub(crate) fn no_identity(error: &IdentityError) -> OpenError {
    if matches!(error, IdentityError::Locked { .. } | IdentityError::Exists { .. }) {
        return OpenError::NotHere(error.to_string());
    }
    refused(error)
}

/// Keeps the whole chain of causes in the message.
pub(crate) fn refused(error: &dyn std::error::Error) -> OpenError {
    let causes = std::iter::successors(Some(error), |error| error.source());
    let texts: Vec<String> = causes.map(ToString::to_string).collect();
    OpenError::Refused(texts.join(": "))
}
