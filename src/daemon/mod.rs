//! The server process: its configuration, startup and shutdown.
//!
//! This module opens the Raft node, starts the [`quorate_server`] services on it, and starts the
//! embedded [`Worker`]. It is the only place that connects the two, and the embedded worker uses
//! the node's port like any other worker. Signals and the terminal are left to the CLI.

mod advertise;
mod backups;
mod bootstrap_tokens;
mod client_access;
pub(crate) mod cluster_key;
pub(crate) mod config;
mod drain;
pub(crate) mod drill;
mod formation;
mod memory;
mod object_store;
#[cfg(test)]
mod tests;

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future;
use quorate_api::backend::Backend;
use quorate_api::client::Fingerprint;
use quorate_api::{Directory, IdentityProvider, RouterOptions, SignInOptions};
use quorate_model::Command;
use quorate_raft::codec::{self, Endpoint, Security, Service};
use quorate_raft::store::identity::Identity;
use quorate_raft::{ClusterId, DiskUsage, Node, Options, Start, Timing};
use quorate_runtime::output::directory::ATTEMPTS;
use quorate_runtime::output::holdings::Holdings;
use quorate_runtime::output::replicas::ReplicaStore;
use quorate_runtime::output::saved::SavedArtifacts;
use quorate_runtime::protocol::secret::Secret;
use quorate_server::acceptor::{Acceptor, FIRST_BYTES_MAX};
use quorate_server::backend::{FileStores, NodeBackend};
use quorate_server::bundles::Bundles;
use quorate_server::caps::Caps;
use quorate_server::copies::{Copies, ScrubConfig};
use quorate_server::keyring::{KeyError, Keyring};
use quorate_server::ldap::LdapDirectory;
use quorate_server::leader::Sessions;
use quorate_server::lineage::Exporter;
use quorate_server::metrics_history::MetricsHistory;
use quorate_server::notifier::Notifier;
use quorate_server::oidc;
use quorate_server::retention::Retainer;
use quorate_server::secret_sources::Sources;
use quorate_server::services::{HiddenPaths, Services};
use quorate_server::tls::HttpsError;
use quorate_server::traces::{self, Tracer};
use quorate_worker::discovery::{self, SeedServers};
use quorate_worker::isolation::{Boundaries, make_private};
use quorate_worker::{Worker, WorkerHandle, WorkerOptions, capacity};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{info, warn};

use bootstrap_tokens::Tokens;
use client_access::ClientAccess;
use config::Config;
use formation::Entrant;

/// How many connections may wait to be accepted, such as workers that all reconnect at once.
const LISTEN_BACKLOG: i32 = 4096;

/// The subdirectory of the data directory that holds replicas of task logs and artifacts.
const COPIES: &str = "copies";

/// How long an existing node waits for the `--join` nodes to report their cluster id. It is short
/// because the node can start without them.
const ASK_MAX: Duration = Duration::from_secs(1);

/// The grace period for running tasks on shutdown. It is zero because they are rerun elsewhere.
/// Attempts that have just finished are still reported.
const DRAIN: Duration = Duration::ZERO;

/// How long a local run waits for its own node to commit a command.
const LAUNCH_MAX: Duration = Duration::from_secs(30);

/// A startup error.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StartError {
    /// The settings of the OpenID Connect provider are unreadable or invalid.
    #[error("cannot use the OIDC settings in {0}: {1}")]
    Oidc(PathBuf, String),
    /// The settings of the directory are unreadable or invalid.
    #[error("cannot use the LDAP settings in {0}: {1}")]
    Ldap(PathBuf, String),
    /// The settings of Vault are unreadable or invalid.
    #[error("cannot use the Vault settings in {0}: {1}")]
    Vault(PathBuf, String),
    /// The address is in use or does not belong to this machine.
    #[error("could not listen on {address}; choose another address with --listen")]
    Listen {
        /// The configured address.
        address: String,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
    /// Authentication is off on an address that other machines can reach.
    #[error(
        "without tokens, anyone who can reach {0} can run commands on this cluster; remove \
         --no-tokens, listen on loopback, or confirm with --tls or --insecure"
    )]
    Unauthenticated(SocketAddr),
    /// The node's own token or the cluster's first token could not be stored.
    #[error("could not create a token: {0}")]
    Token(String),
    /// The listen address is a wildcard, which others cannot connect to.
    #[error("other machines cannot connect to {0}; pass --advertise HOST:PORT")]
    Advertise(SocketAddr),
    /// The nodes that form a cluster together cannot authenticate each other.
    #[error(
        "--bootstrap-expect needs a cluster key; create one with `quorate cluster key new FILE`, \
         and start every node with --cluster-key and a copy of that file"
    )]
    NoClusterKey,
    /// The `--join` nodes refuse this node, and a retry cannot help.
    #[error("could not join a cluster: {0}")]
    Join(String),
    /// The node belongs to one cluster, but `--join` points to another.
    #[error(
        "{folder} contains a node of cluster {own}, but {seed} belongs to another cluster: omit \
         --join to start that node, or join with an empty data directory (--data)"
    )]
    OtherCluster {
        /// The data directory.
        folder: PathBuf,
        /// The cluster that the node belongs to.
        own: ClusterId,
        /// The `--join` address.
        seed: String,
    },
    /// The storage could not be opened.
    #[error(transparent)]
    Open(#[from] quorate_raft::OpenError),
    /// The worker's name or a label is invalid.
    #[error(transparent)]
    Name(#[from] quorate_model::NameError),
    /// The directory for replicas of logs and artifacts is unusable.
    #[error("cannot use the directory {0}")]
    Copies(PathBuf, #[source] io::Error),
    /// The directory for scheduled backups is unusable.
    #[error("cannot write backups to {0}: {1}; make it writable, or change --backup-dir")]
    BackupDir(PathBuf, io::Error),
    /// The object store or one of its settings is unusable.
    #[error("cannot use --object-store: {0}")]
    ObjectStore(String),
    /// The cluster key or the secret keys are unusable.
    #[error(transparent)]
    Keys(#[from] KeyError),
    /// The HTTPS certificate or its names are unusable.
    #[error(transparent)]
    Https(#[from] HttpsError),
    /// The OTLP endpoint or an `OTEL_*` variable is invalid.
    #[error("cannot export traces: {0}")]
    Traces(String),
    /// The URL or the key of the OpenLineage receiver is invalid.
    #[error("cannot export lineage: {0}")]
    Lineage(String),
    /// The worker failed to start.
    #[error(transparent)]
    Worker(#[from] quorate_worker::StartError),
}

/// A running server.
#[derive(Debug)]
pub(crate) struct Server {
    access: ClientAccess,
    node: Node,
    sessions: Arc<Sessions>,
    saved: Arc<OnceLock<SavedArtifacts>>,
    tokens: Tokens,
    worker: Option<WorkerHandle>,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl Server {
    /// Starts a node and waits until it serves.
    ///
    /// If the data directory already holds a node, that node resumes. `join` may still point to
    /// its cluster. A new node with `join` waits for its peers without a time limit.
    ///
    /// # Errors
    ///
    /// Fails if the server cannot listen, join the cluster or open its storage.
    pub(crate) async fn start(config: Config) -> Result<Self, StartError> {
        let config = drill::restrict(config);
        prepare_process(&config);
        let identity = existing_identity(&config).await?;
        let keyring = Arc::new(keyring(&config)?);
        let tracer = Tracer::of(config.otlp_endpoint.as_deref()).map_err(StartError::Traces)?;
        let lineage =
            Exporter::of(config.openlineage_url.as_deref()).map_err(StartError::Lineage)?;
        let (sign_in, ldap) = (sign_in_options(&config)?, directory(&config)?);
        let (listener, address) = listen(&config).await?;
        let (is_loopback, is_known) = (address.ip().is_loopback(), identity.is_some());
        let (is_first, stop) = (config.join.is_empty() && !is_known, CancellationToken::new());
        bootstrap_tokens::check_file(&config, is_loopback, !is_known).map_err(StartError::Token)?;
        backups::prepare(&config)?;
        let store =
            object_store::check(&config, is_known).await.map_err(StartError::ObjectStore)?;
        let security = cluster_key::of_node(&config, is_loopback, is_first)?;
        let entrant = Entrant { config: &config, is_known, security: &security, keyring: &keyring };
        let (admission, advertised) = Box::pin(entrant.enter(&listener, address)).await?;
        let access = ClientAccess::new(&config, &security, address, &advertised)?;
        let node = open(&config, identity, admission.start, security, &advertised).await?;
        let has_joined = !is_known && !is_first && admission.founder.is_none();
        let bucket = store.map(|url| object_store::open(&config, url, has_joined)).transpose()?;
        let sessions = sessions(&config, &node, Arc::clone(&keyring));
        let sessions = Arc::new(sessions.with_exports(tracer.clone(), lineage));
        // The worker connects before this node accepts; the connection waits in the listen backlog.
        let options = config.worker.then(|| worker_options(&config, &node, &advertised));
        let worker = options.transpose()?.map(Worker::start).transpose()?;
        let probe = worker.as_ref().map(WorkerHandle::probe);
        let files = open_files(&config, &node, &sessions)?;
        let notifier = Arc::new(notifier(&config, &node, &access, Arc::clone(&keyring)));
        let samples = MetricsHistory::default();
        let (open, alerts, stores) = (Arc::clone(&sessions), Arc::clone(&notifier), files.clone());
        let backend =
            NodeBackend::new(node.clone(), open, keyring, alerts, probe, stores, samples.clone());
        let caps = Caps::new(config.max_live_runs, config.max_workflows);
        let backend = Arc::new(backend.with_caps(caps).with_https(access.https.clone()));
        let (caps, saved) = (Arc::clone(&backend.caps), Arc::clone(&backend.saved));

        let tasks = TaskTracker::new();
        tasks.spawn(traces::run(tracer, node.clone(), stop.clone()));
        let api_backend: Arc<dyn Backend> = backend.clone();
        let tokens = Tokens::make(&config, address, &node, is_first).await;
        let mut tokens = tokens.map_err(StartError::Token)?;
        let options =
            RouterOptions { node_tls: access.node_tls(), sign_in, proxy: access.proxy.clone() };
        let app = quorate_api::router_with(api_backend, tokens.gate(), options, ldap);
        let app = access.with_dolphinscheduler(&config, app);
        let https = access.https.as_ref().map(|https| https.server_config());
        tasks.spawn(backups::run(&config, None, Arc::clone(&backend), stop.clone()));
        object_store::spawn(&config, bucket, (&backend, &files), &tasks, &stop);
        let acceptor =
            Acceptor::new(node.clone(), Arc::clone(&sessions), backend.clone(), app, https);
        #[rustfmt::skip]
        let services = Services {
            node: node.clone(), election_timeout: config.election_timeout,
            listener, acceptor, sessions: Arc::clone(&sessions), notifier, caps, files, samples,
            hidden: hidden_paths(&config)?, backend,
            audit_cursor: config.log_audit.then(|| config.data.join("audit.cursor")),
        };
        services.spawn(&tasks, &stop);
        tasks.spawn(access.maintain(&config, stop.clone()));
        tasks.spawn(follow_keys(&config, &node, stop.clone()));
        tasks.spawn(stop.clone().run_until_cancelled_owned(memory::release_freed(node.clone())));
        tasks.close();
        if admission.founder.is_some() {
            // This needs a quorum, and so the acceptor.
            tokens.create_first(&config, &node).await.map_err(StartError::Token)?;
        }
        info!(%address, node = node.id(), "serving");
        Ok(Self { access, node, sessions, saved, tokens, worker, stop, tasks })
    }

    /// Commits the commands that start a local run, whose reused tasks have these artifacts.
    pub(crate) async fn launch(
        &self,
        commands: Vec<Command>,
        artifacts: SavedArtifacts,
    ) -> Result<(), String> {
        self.saved.get_or_init(|| artifacts);
        // A proposal reports the reason if this takes too long.
        drop(tokio::time::timeout(LAUNCH_MAX, self.node.until_serving()).await);
        for command in commands {
            let committed = self.node.propose(command.into(), LAUNCH_MAX).await;
            let reply = committed.map_err(|error| error.to_string())?.answer.reply;
            reply.map_err(|rejection| rejection.to_string())?;
        }
        Ok(())
    }

    /// Returns the API's base URL.
    #[must_use]
    pub(crate) fn url(&self) -> String {
        self.access.url.clone()
    }

    /// Returns the fingerprint of the cluster's CA, if clients need it for [`url`](Self::url).
    pub(crate) fn ca_fingerprint(&self) -> Option<Fingerprint> {
        self.access.fingerprint()
    }

    /// Returns the cluster's first token, if this start created it. It cannot be retrieved later.
    pub(crate) fn first_token(&self) -> Option<&Secret> {
        self.tokens.first.as_ref()
    }

    /// Waits until the node stops on its own after a storage failure, and returns the reason.
    pub(crate) async fn stopped(&self) -> String {
        self.node.stopped().await
    }

    /// Shuts down in order: the worker detaches or releases its lease, the node transfers
    /// leadership, and the remaining tasks stop.
    pub(crate) async fn shutdown(self, mode: ShutdownMode) {
        match (self.worker, mode) {
            (Some(worker), ShutdownMode::Leave) => worker.stop(DRAIN).await,
            (Some(worker), ShutdownMode::Return) => worker.detach().await,
            (None, _) => {}
        }
        self.sessions.extend_leases(None).await;
        self.node.shutdown().await;
        self.stop.cancel();
        self.tasks.wait().await;
    }
}

/// Returns the paths that a task on this node could not see, whether or not it has a worker.
fn hidden_paths(config: &Config) -> Result<HiddenPaths, StartError> {
    let all = Boundaries::new(&config.isolation_policy(config.protected_paths()), &config.data);
    let all = all.map_err(|error| StartError::Copies(config.data.clone(), error))?;
    Ok(Arc::new(move |namespace| all.hidden_from(namespace)))
}

/// Returns the task that reloads the node's cluster keys.
fn follow_keys(
    config: &Config,
    node: &Node,
    stop: CancellationToken,
) -> impl Future<Output = Option<()>> + use<> {
    let stored = cluster_key::file_in(&config.data);
    let (file, stored) = match config.cluster_key.clone() {
        Some(given) => (given, Some(stored)),
        None => (stored, None),
    };
    stop.run_until_cancelled_owned(cluster_key::follow(file, stored, node.security().clone()))
}

fn keyring(config: &Config) -> Result<Keyring, StartError> {
    let (folder, vault) = (config.secrets_dir.clone(), config.vault.as_deref());
    let sources = Sources::new(folder, vault, &config.http_allow)
        .map_err(|why| StartError::Vault(config.vault.clone().unwrap_or_default(), why))?;
    Ok(Keyring::new(config.key_source())?.with_sources(sources))
}

fn sign_in_options(config: &Config) -> Result<SignInOptions, StartError> {
    let mut provider: Option<Arc<dyn IdentityProvider>> = None;
    if let Some(file) = &config.oidc {
        let loaded = oidc::Provider::load(file, &config.http_allow, config.external_url.as_deref());
        provider = Some(Arc::new(loaded.map_err(|why| StartError::Oidc(file.clone(), why))?));
    }
    Ok(SignInOptions { session_lifetime: config.session_lifetime, provider })
}

fn directory(config: &Config) -> Result<Option<Arc<dyn Directory>>, StartError> {
    let Some(file) = &config.ldap else { return Ok(None) };
    let loaded = LdapDirectory::load(file).map_err(|why| StartError::Ldap(file.clone(), why))?;
    Ok(Some(Arc::new(loaded)))
}

/// Opens the node's stores of bundles, and of replicas of logs and artifacts.
fn open_files(
    config: &Config,
    node: &Node,
    sessions: &Arc<Sessions>,
) -> Result<FileStores, StartError> {
    let copies = config.data.join(COPIES);
    let copies =
        ReplicaStore::open(copies.clone()).map_err(|error| StartError::Copies(copies, error))?;
    let holdings = Holdings::new(Arc::new(copies), config.data.join("worker").join(ATTEMPTS));
    let scrub = ScrubConfig {
        interval: config.scrub_interval,
        bytes_per_second: config.scrub_rate,
        file: config.data.join("scrub.json"),
    };
    let copies = Arc::new(Copies::new(node.clone(), Arc::clone(sessions), holdings, scrub));
    let retainer = Retainer::new(node.clone(), config.retention());
    let bundles = Bundles::open(node.clone(), config.data.clone(), config.bundle_max_size);
    Ok(FileStores { copies, bundles: Arc::new(bundles), retainer })
}

/// Binds the node's port, and returns the listener with its address.
async fn listen(config: &Config) -> Result<(TcpListener, SocketAddr), StartError> {
    let failed = |source| StartError::Listen { address: config.listen.clone(), source };
    let listener = TcpListener::bind(&config.listen).await.map_err(failed)?;
    // Listening again only changes the backlog, which `bind` cannot set.
    rustix::net::listen(&listener, LISTEN_BACKLOG).map_err(|error| failed(error.into()))?;
    let address = listener.local_addr().map_err(failed)?;
    if config.is_open_by_accident(address.ip().is_loopback()) {
        return Err(StartError::Unauthenticated(address));
    }
    // Fail before anything is written to the data directory.
    advertise::configured(config, address)?;
    Ok((listener, address))
}

/// Locks the data directory and returns the identity of its existing node, if any. Fails without
/// modifying the directory if another process uses it or `--join` points to another cluster.
async fn existing_identity(config: &Config) -> Result<Option<Identity>, StartError> {
    let Some(identity) = quorate_raft::existing_identity(&config.data)? else { return Ok(None) };
    let own = identity.cluster();
    let probes = config.join.iter().map(|seed| async move {
        // No key is needed, because the cluster id is checked before the key.
        let handshake = codec::connect(seed, own, Service::Forward, ASK_MAX).await;
        matches!(handshake, Err(codec::FrameError::OtherCluster { .. })).then_some(seed)
    });
    match future::join_all(probes).await.into_iter().flatten().next() {
        Some(seed) => {
            let (folder, seed) = (config.data.clone(), seed.clone());
            Err(StartError::OtherCluster { folder, own, seed })
        }
        None => Ok(Some(identity)),
    }
}

/// Applies the settings that hold for the whole process.
fn prepare_process(config: &Config) {
    quorate_worker::prepare_process();
    config.min_free_disk.into_iter().for_each(DiskUsage::set_min_free);
}

fn sessions(config: &Config, node: &Node, keyring: Arc<Keyring>) -> Sessions {
    let mut sessions = Sessions::new(node.clone(), keyring, config.lease);
    sessions.is_drill = drill::is_marked(&config.data);
    sessions.with_grace(config.disconnect_grace)
}

async fn open(
    config: &Config,
    identity: Option<Identity>,
    start: Start,
    security: Security,
    advertised: &str,
) -> Result<Node, StartError> {
    let is_known = identity.is_some();
    cluster_key::keep(config)?;
    // Release the lock, because the node locks the directory itself.
    drop(identity);
    let max = config.election_timeout;
    let mut options = Options::new(&config.data, advertised, start);
    options.snapshot_after_entries = config.snapshot_after;
    options.timing = Timing { heartbeat: max / 6, election_min: max / 2, election_max: max };
    let node = Node::open_secured(options, security).await?;
    node.fit_elections_to(config.lease);
    quorate_api::time::use_clock(node.wall_clock());
    make_private(&config.data);
    if is_known {
        tokio::spawn(warn_on_refused_handshakes(config.join.clone(), node.endpoint().clone()));
    }
    Ok(node)
}

/// Warns if a `--join` node refuses the handshake, for example because its key differs. Otherwise
/// this node would only appear to be waiting for its peers.
async fn warn_on_refused_handshakes(seeds: Vec<String>, own: Endpoint) {
    for seed in seeds {
        let handshake = codec::dial(&seed, &own, Service::Forward, FIRST_BYTES_MAX).await;
        let refusal = handshake.err().filter(|error| !error.is_waiting());
        if let Some(codec::FrameError::Refused(reason)) = refusal {
            warn!(%seed, %reason, "handshake with a node given in --join was refused");
        }
    }
}

/// The shutdown mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ShutdownMode {
    /// A long absence: tasks are stopped and rerun elsewhere.
    Leave,
    /// A restart, such as an upgrade: tasks keep running, and the next process adopts them if it
    /// starts before the lease expires.
    Return,
}

/// Creates this node's alert sender.
fn notifier(
    config: &Config,
    node: &Node,
    access: &ClientAccess,
    keyring: Arc<Keyring>,
) -> Notifier {
    let (allowed, scripts) = (config.http_allow.clone(), config.alert_scripts.clone());
    let cluster = node.cluster().to_string();
    let mut notifier =
        Notifier::new(keyring, allowed, scripts, cluster, access.advertised_url.clone());
    notifier.is_drill = drill::is_marked(&config.data);
    notifier
}

/// Configures the embedded worker. Its only seed is this node, which knows the leader.
fn worker_options(
    config: &Config,
    node: &Node,
    advertised: &str,
) -> Result<WorkerOptions, StartError> {
    let resources = capacity::offered(config.cpu, config.memory);
    let (name, labels) = (config.name.as_deref(), &config.labels);
    let profile = discovery::profile(name, labels, config.slots, resources)?;
    let servers = SeedServers::secured(vec![advertised.to_owned()], node.endpoint().clone());
    let mut options = WorkerOptions::new(config.data.join("worker"), profile, Arc::new(servers));
    (options.node, options.lease) = (Some(node.id()), Some(config.lease));
    config.configure_worker(&mut options, config.protected_paths());
    Ok(options)
}
