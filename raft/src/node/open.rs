//! Node startup: opens the directory, the log and the state, and spawns the background tasks.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use openraft::RaftMetrics;
use openraft::alias::WatchReceiverOf;
use openraft::async_runtime::WatchReceiver;
use openraft::storage::RaftLogStorage;
use openraft::{Config, SnapshotPolicy};
use quorate_model::FormatVersion;
use tokio::sync::watch;

use crate::codec::{Endpoint, Security};
use crate::error::OpenError;
use crate::node::formation::record::begin_log;
use crate::node::leadership::watch_leadership;
use crate::node::proposals::run_batcher;
use crate::node::tasks::address::{announce_address, keep_addresses};
use crate::node::tasks::disk_full::watch_disk_space;
use crate::node::tasks::divergence::watch_divergence;
use crate::node::tasks::handover::hand_over_when_unfit;
use crate::node::tasks::history_repair::repair_history;
use crate::node::tasks::maintenance::maintain;
use crate::node::tasks::probe::probe_peers;
use crate::node::tasks::timers::drive_timers;
use crate::node::{Inner, Node};
use crate::options::{Options, Start};
use crate::platform;
use crate::platform::cluster_id::ClusterId;
use crate::replica::Raft;
use crate::replica::digests::Digests;
use crate::replica::state_machine::{Replica, StateMachine};
use crate::store::bundles::BundleStore;
use crate::store::founding::Founding;
use crate::store::identity::{Identity, IdentityError};
use crate::store::log_store::LogStore;
use crate::store::peers::Peers;
use crate::store::wal::WalOptions;
use crate::transport::delays::Delays;
use crate::transport::network::Network;
use crate::types::{MemberNode, TypeConfig};

/// The id of the node that creates a cluster alone. Log entries allocate all other ids, from 2 up.
pub(crate) const FIRST_NODE_ID: u64 = 1;

/// openraft's own lease and longest election timeout. No measured timeout reaches it.
const BACKSTOP: Duration = Duration::from_secs(10);

pub(crate) async fn open(options: Options, security: Security) -> Result<Node, OpenError> {
    let (dir, start) = (options.dir.clone(), options.start);
    let identity = blocking(move || open_identity(&dir, start)).await?;
    let storage = identity.storage().clone();
    storage.wait_for_space_to_start().await;
    let wal = WalOptions { segment_bytes: options.wal_segment_bytes, ..WalOptions::default() };
    let mut log = {
        let identity = identity.clone();
        blocking(move || LogStore::open_as(&identity, wal).map_err(|error| refused(&error))).await?
    };
    let planned = begin_log(&identity, &mut log).await?.filter(|format| format.is_supported());
    let founding = if start == Start::Bootstrap { Some(FormatVersion::LATEST) } else { planned };
    let log_state = log.get_log_state().await;
    let purged = log_state.map_err(|e| OpenError::Storage(e.to_string()))?.last_purged_log_id;
    let digests = Digests::new(options.digest_every, log.committed().unwrap_or(0));
    let dir = options.dir.clone();
    let marker = identity.format_marker();
    let replica = blocking(move || {
        let mut replica = Replica::open(&dir, storage, purged, digests)?;
        replica.track_format(marker, founding)?;
        Ok(replica)
    });
    let replica = Arc::new(replica.await?);

    let (id, cluster) = (identity.node(), identity.cluster());
    let peers = Arc::new(Peers::open(&identity).map_err(|error| refused(&error))?);
    let endpoint = Endpoint { cluster, security };
    let delays = Arc::new(Delays::new(options.timing, replica.storage.clone()));
    let network = Network::new(endpoint, replica, peers, delays, log.appended());
    let raft = start_raft(&options, id, log.clone(), network.clone()).await?;
    if id == FIRST_NODE_ID {
        bootstrap_cluster(&raft, &options.advertise_address).await?;
    }
    let inner = Arc::new(Inner::new(id, network, raft, log, BundleStore::new(&options.dir)));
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
            Identity::create(dir, cluster, FIRST_NODE_ID).map_err(|error| identity_error(&error))
        }
        Start::Join { node_id, cluster_id } => {
            Identity::create(dir, cluster_id, node_id).map_err(|error| identity_error(&error))
        }
        Start::Resume => existing_identity(dir)?.ok_or_else(|| {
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
pub fn existing_identity(dir: &Path) -> Result<Option<Identity>, OpenError> {
    let opened = Identity::open(dir);
    if !matches!(opened, Err(IdentityError::Locked { .. }))
        && let Some(founding) = Founding::read(dir)?
    {
        if !matches!(&opened, Ok(Some(identity)) if identity.cluster() == founding.cluster) {
            return Err(OpenError::Refused(founding.refusal(dir)));
        }
        Founding::remove(dir)?;
    }
    opened.map_err(|error| identity_error(&error))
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
    let config = config(options, network.endpoint.cluster).validate();
    let config = config.map_err(|error| raft_error(&error))?;
    let machine = StateMachine(Arc::clone(&network.replica));
    let raft = Raft::new(id, Arc::new(config), network, log, machine).await;
    raft.map_err(|error| OpenError::Storage(error.to_string()))
}

fn config(options: &Options, cluster: ClusterId) -> Config {
    let millis = |span: Duration| u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
    // `election` and `tasks::timers` keep the real timeouts. These only end a failed transfer.
    let backstop = millis(BACKSTOP.max(4 * options.timing.election_max));
    Config {
        cluster_name: cluster.to_string(),
        heartbeat_interval: millis(options.timing.heartbeat),
        election_timeout_min: backstop / 2,
        election_timeout_max: backstop,
        enable_tick: false,
        max_payload_entries: 1_000,
        // Send a snapshot only if the entries that a follower needs are purged, never for lag.
        replication_lag_threshold: u64::MAX / 2,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(options.snapshot_after_entries),
        // Only `purge_log` purges the log, because it knows what the snapshots need.
        max_in_snapshot_log_to_keep: u64::MAX,
        // `network` has its own timeouts for each step of a transfer.
        install_snapshot_timeout: 3_600_000,
        // A node that reconnects must not depose the leader.
        enable_pre_vote: Some(true),
        // A restarted leader has lost its in-memory state, so it must win a new election.
        enable_leader_restore: Some(false),
        // Replicate entries in parallel with the local disk write.
        broadcast_submitted_on_append: Some(true),
        backoff: Some("20ms 40ms ...400ms".to_owned()),
        ..Config::default()
    }
}

/// Makes this node the only voter of a new cluster. Does nothing if the log has entries.
async fn bootstrap_cluster(raft: &Raft, address: &str) -> Result<(), OpenError> {
    let founded = raft.is_initialized().await.map_err(|e| OpenError::Raft(e.to_string()))?;
    if founded {
        return Ok(());
    }
    let founder = MemberNode { address: address.to_owned(), wants_vote: true };
    let members = std::collections::BTreeMap::from([(FIRST_NODE_ID, founder)]);
    raft.initialize(members).await.map_err(|error| OpenError::Raft(error.to_string()))
}

fn start_tasks(inner: &Arc<Inner>, options: &Options) {
    let raft = || inner.raft.clone();
    let replica = Arc::clone(&inner.replica);
    inner.spawn(keep_addresses(Arc::downgrade(inner), &options.dir));
    inner.spawn(run_batcher(
        Arc::clone(&inner.proposals),
        raft(),
        Arc::clone(&replica),
        Arc::clone(&inner.delays),
    ));
    inner.spawn(watch_leadership(raft(), replica, inner.leadership.clone()));
    inner.spawn(drive_timers(Arc::downgrade(inner)));
    inner.spawn(repair_history(Arc::downgrade(inner)));
    inner.spawn(watch_disk_space(Arc::downgrade(inner)));
    inner.spawn(watch_divergence(Arc::downgrade(inner)));
    inner.spawn(probe_peers(Arc::downgrade(inner)));
    inner.spawn(hand_over_when_unfit(Arc::downgrade(inner)));
    inner.spawn(announce_address(Arc::downgrade(inner), options.advertise_address.clone()));
    let (after_bytes, look_back) = (options.snapshot_after_bytes, options.snapshot_after_entries);
    inner.spawn(maintain(Arc::downgrade(inner), after_bytes, look_back));
    let node = Arc::downgrade(inner);
    let failure = wait_for_failure(inner.raft.metrics(), inner.storage.failed());
    // Not one of the node's own tasks, because it stops them. It does not keep the node alive.
    platform::spawn(async move {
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

pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, OpenError> + Send + 'static,
) -> Result<T, OpenError> {
    let done = platform::blocking(work).await;
    done.map_err(|error| OpenError::Storage(error.to_string()))?
}

pub(crate) fn identity_error(error: &IdentityError) -> OpenError {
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
