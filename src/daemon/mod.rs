//! A node: the replicated log, the leader's duties, a worker and the edge, behind one port.

mod bootstrap_tokens;
pub(crate) mod cluster_key;
pub(crate) mod config;
#[cfg(test)]
mod tests;

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::ConnectInfo;
use futures_util::future;
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use quorate_api::backend::Backend;
use quorate_raft::codec::{self, ClusterKey, Service};
use quorate_raft::identity::Identity;
use quorate_raft::{ClusterId, Node, Options, Start, Timing};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::Interest;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tower::ServiceExt as _;
use tracing::{debug, info, warn};

use crate::output::replicas::Copies;
use crate::output::retention::{Retention, keep_tidy};
use crate::protocol::link;
use crate::protocol::secret::Secret;
use crate::server::backend::NodeBackend;
use crate::server::file_triggers;
use crate::server::health_monitor;
use crate::server::keyring::{KeyError, Keyring};
use crate::server::leader::{self, Sessions};
use crate::server::metrics_history::Vitals;
use crate::server::notifier::Courier;
use crate::worker::capacity;
use crate::worker::discovery::{self, Seeds};
use crate::worker::{self, Worker, WorkerHandle, WorkerOptions};
use bootstrap_tokens::Tokens;
use config::Config;

/// The folder with copies of what tasks on other nodes left, in that of the node.
const COPIES: &str = "copies";

/// How long a connection may take to say what it is.
const FIRST_BYTES_MAX: Duration = Duration::from_secs(10);

/// Between two looks at a connection that has said too little: it is rare, and on its way.
const PEEK_AGAIN: Duration = Duration::from_millis(10);

/// How long the head of an HTTP request may take, and how long a connection may wait for the
/// next: those who dawdle must not use up the connections.
const HEADERS_MAX: Duration = Duration::from_secs(30);

/// Connections at once, of any kind: well below the descriptors that a process may have.
const CONNECTIONS_MAX: usize = 8_192;

/// Between two tries to accept after the system refused one: it has no descriptors left.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// How long a connection may be quiet before the other end is asked whether it is there, and between
/// two of these questions. After nine of them the system gives it up.
const KEEPALIVE: Duration = Duration::from_secs(30);

/// How long the nodes given by `--join` may take to say which cluster they belong to, where that
/// is known: a node starts without them, too.
const ASK_MAX: Duration = Duration::from_secs(1);

/// How long asking to join may take before the next node is asked.
const JOIN_DEADLINE: Duration = Duration::from_secs(20);

/// How long running tasks may go on once the node was told to stop. They run again elsewhere,
/// so none is waited for; what has just ended is still reported.
const DRAIN: Duration = Duration::ZERO;

/// How often the nodes given by `--join` are asked before a start counts as failed.
const JOIN_ROUNDS_MAX: u32 = 10;

/// Why a node did not start.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StartError {
    /// Its address is not free, or not its own.
    #[error("could not listen on {address}; choose another address with --listen")]
    Listen {
        /// As configured.
        address: String,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// Others could listen to what is said to it.
    #[error(
        "traffic to {0} is not encrypted, including tokens and secrets: listen on loopback, or \
         pass --insecure on a trusted network"
    )]
    Insecure(SocketAddr),
    /// There is no place for its own token, or nobody took the first of the cluster.
    #[error("could not create a token: {0}")]
    Token(String),
    /// Its address means every interface, which is nowhere to connect to.
    #[error("other machines cannot connect to {0}; pass --advertise HOST:PORT")]
    Advertise(SocketAddr),
    /// None of the nodes given let it in.
    #[error("could not join a cluster: {0}")]
    Join(String),
    /// It has a cluster, and is to join another.
    #[error(
        "{folder} contains a node of cluster {own}, but {seed} belongs to another cluster: omit \
         --join to start that node, or join with an empty data directory (--data)"
    )]
    OtherCluster {
        /// Its folder.
        folder: PathBuf,
        /// The cluster that it stays with.
        own: ClusterId,
        /// Whom it was to join.
        seed: String,
    },
    /// Its storage refused.
    #[error(transparent)]
    Open(#[from] quorate_raft::OpenError),
    /// Its worker cannot be called so.
    #[error(transparent)]
    Name(#[from] quorate_model::NameError),
    /// There is no place for the output of other nodes' tasks.
    #[error("cannot use the directory {0}")]
    Copies(PathBuf, #[source] io::Error),
    /// Its keys cannot be used.
    #[error(transparent)]
    Keys(#[from] KeyError),
    /// Its worker did not start.
    #[error(transparent)]
    Worker(#[from] worker::StartError),
}

/// A node that runs.
#[derive(Debug)]
pub(crate) struct Server {
    address: SocketAddr,
    node: Node,
    tokens: Tokens,
    worker: Option<WorkerHandle>,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl Server {
    /// Starts a node and waits until it serves.
    ///
    /// A folder that already holds a node is that node. `join` may still name its cluster.
    ///
    /// # Errors
    ///
    /// If it can't listen, join, or open its storage.
    pub(crate) async fn start(config: Config) -> Result<Self, StartError> {
        let resident = resident(&config).await?;
        let keyring = Arc::new(Keyring::new(config.secret_keys.clone())?);
        let listen = |source| StartError::Listen { address: config.listen.clone(), source };
        let listener = TcpListener::bind(&config.listen).await.map_err(listen)?;
        let address = listener.local_addr().map_err(listen)?;
        if !address.ip().is_loopback() && !config.insecure {
            return Err(StartError::Insecure(address));
        }
        let advertised = advertised(&config, address)?;
        let stop = CancellationToken::new();
        let is_first = config.join.is_empty() && resident.is_none();
        let is_asked = config.asks_for_tokens(address.ip().is_loopback());
        let key = cluster_key::of_node(&config, is_asked, is_first)?;
        let node = open(&config, resident, key, &advertised).await?;
        let sessions = Sessions::new(node.clone(), Arc::clone(&keyring), config.lease);
        let sessions = Arc::new(sessions);
        // Connects to this node, which does not answer yet: the system holds the connection.
        let worker = if config.worker {
            Some(Worker::start(worker_options(&config, &node, &advertised)?)?)
        } else {
            None
        };
        let probe = worker.as_ref().map(WorkerHandle::probe);
        let copies = config.data.join(COPIES);
        let copies =
            Copies::open(copies.clone()).map_err(|error| StartError::Copies(copies, error))?;
        let copies = Arc::new(copies);
        tokio::spawn(keep_tidy(Arc::downgrade(&copies), Retention::default()));
        let courier = Arc::new(courier(&config, &node, &advertised, Arc::clone(&keyring)));
        let vitals = Vitals::default();
        let backend = Arc::new(NodeBackend::new(
            node.clone(),
            Arc::clone(&sessions),
            keyring,
            Arc::clone(&courier),
            probe,
            copies,
            vitals.clone(),
        ));

        let tasks = TaskTracker::new();
        let edge: Arc<dyn Backend> = backend.clone();
        let tokens = Tokens::make(&config, address, &node, is_first).await;
        let tokens = tokens.map_err(StartError::Token)?;
        let door = Door {
            node: node.clone(),
            sessions: Arc::clone(&sessions),
            backend,
            app: quorate_api::router(edge, tokens.gate()),
            free: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
        };
        tasks.spawn(Arc::new(door).accept(listener, stop.clone()));
        tasks.spawn(vitals.watch(node.clone(), Arc::clone(&sessions), stop.clone()));
        tasks.spawn(file_triggers::watch(node.clone(), stop.clone()));
        tasks.spawn(leader::run(node.clone(), sessions, Arc::clone(&courier), stop.clone()));
        tasks.spawn(health_monitor::keep(
            node.clone(),
            courier,
            config.election_timeout,
            stop.clone(),
        ));
        tasks.close();
        info!(%address, node = node.id(), "serving");
        Ok(Self { address, node, tokens, worker, stop, tasks })
    }

    /// Where its API is.
    #[must_use]
    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// The first token of the cluster, if this start made it. Nobody can be told again.
    pub(crate) fn first_token(&self) -> Option<&Secret> {
        self.tokens.first.as_ref()
    }

    /// Waits until the node stops by itself, which it does when its storage fails; says why.
    pub(crate) async fn stopped(&self) -> String {
        self.node.stopped().await
    }

    /// Stops: the worker leaves what runs or gives its lease back, then leadership is handed
    /// over, then the rest.
    pub(crate) async fn shutdown(self, farewell: Farewell) {
        match (self.worker, farewell) {
            (Some(worker), Farewell::Leave) => worker.stop(DRAIN).await,
            (Some(worker), Farewell::Return) => worker.detach().await,
            (None, _) => {}
        }
        self.node.shutdown().await;
        self.stop.cancel();
        self.tasks.wait().await;
    }
}

/// Where others reach this node.
fn advertised(config: &Config, address: SocketAddr) -> Result<String, StartError> {
    match &config.advertise {
        Some(advertise) => Ok(advertise.clone()),
        None if address.ip().is_unspecified() => Err(StartError::Advertise(address)),
        None => Ok(address.to_string()),
    }
}

/// The node that lives in the folder already, locked: nothing there is touched while another
/// process uses it, or where `--join` means another cluster.
async fn resident(config: &Config) -> Result<Option<Identity>, StartError> {
    let Some(resident) = quorate_raft::resident(&config.data)? else { return Ok(None) };
    let own = resident.cluster();
    let asked = config.join.iter().map(|seed| async move {
        // Without the key, which is asked for only within a cluster.
        let greeted = codec::connect(seed, own, Service::Forward, ASK_MAX).await;
        matches!(greeted, Err(codec::FrameError::OtherCluster { .. })).then_some(seed)
    });
    match future::join_all(asked).await.into_iter().flatten().next() {
        Some(seed) => {
            let (folder, seed) = (config.data.clone(), seed.clone());
            Err(StartError::OtherCluster { folder, own, seed })
        }
        None => Ok(Some(resident)),
    }
}

async fn open(
    config: &Config,
    resident: Option<Identity>,
    key: Option<ClusterKey>,
    advertised: &str,
) -> Result<Node, StartError> {
    let is_known = resident.is_some();
    let start = if is_known {
        Start::Resume
    } else if config.join.is_empty() {
        Start::Bootstrap
    } else {
        join(config, key, advertised).await?
    };
    cluster_key::keep(config)?;
    // The node locks its folder itself.
    drop(resident);
    let max = config.election_timeout;
    let mut options = Options::new(&config.data, advertised, start);
    options.cluster_key = key;
    options.snapshot_after_entries = config.snapshot_after;
    options.timing = Timing { heartbeat: max / 6, election_min: max / 2, election_max: max };
    let node = Node::open(options).await?;
    if is_known {
        tokio::spawn(look_for_refusals(config.join.clone(), node.credentials()));
    }
    Ok(node)
}

/// Says so where a node given by `--join` does not talk to this one, as when it has another key:
/// without a word, this one would only seem to wait for the others.
async fn look_for_refusals(seeds: Vec<String>, own: codec::Credentials) {
    for seed in seeds {
        let greeted = codec::connect(&seed, own, Service::Forward, FIRST_BYTES_MAX).await;
        if let Err(codec::FrameError::Refused(reason)) = greeted {
            warn!(%seed, %reason, "handshake with a node given in --join was refused");
        }
    }
}

async fn join(
    config: &Config,
    key: Option<ClusterKey>,
    advertised: &str,
) -> Result<Start, StartError> {
    let mut refusal = String::new();
    for _ in 0..JOIN_ROUNDS_MAX {
        for seed in &config.join {
            match quorate_raft::ask_to_join(seed, key, advertised, !config.learner, JOIN_DEADLINE)
                .await
            {
                Ok(joined) => {
                    let (node_id, cluster_id) = (joined.node, joined.cluster);
                    return Ok(Start::Join { node_id, cluster_id });
                }
                Err(error) => refusal = format!("{seed}: {error}"),
            }
        }
        tokio::time::sleep(config.election_timeout).await;
    }
    Err(StartError::Join(refusal))
}

/// How a server goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Farewell {
    /// For long: its tasks are stopped, and run again elsewhere.
    Leave,
    /// For a moment, as in an upgrade: its tasks run on, and the next process takes them over
    /// if it comes within the lease.
    Return,
}

/// What a connection leads to.
#[derive(Debug)]
struct Door {
    node: Node,
    sessions: Arc<Sessions>,
    backend: Arc<NodeBackend>,
    app: axum::Router,
    free: Arc<Semaphore>,
}

impl Door {
    async fn accept(self: Arc<Self>, listener: TcpListener, stop: CancellationToken) {
        loop {
            let free = Arc::clone(&self.free).acquire_owned().await;
            let free = free.expect("the semaphore is never closed");
            let accepted = tokio::select! {
                () = stop.cancelled() => return,
                accepted = listener.accept() => accepted,
            };
            match accepted {
                Ok((stream, from)) => {
                    let (door, stop) = (Arc::clone(&self), stop.clone());
                    tokio::spawn(async move {
                        let _free = free;
                        tokio::select! {
                            () = stop.cancelled() => {}
                            () = door.admit(stream, from) => {}
                        }
                    });
                }
                Err(error) => {
                    warn!(%error, "could not accept a connection");
                    tokio::time::sleep(ACCEPT_RETRY).await;
                }
            }
        }
    }

    /// Tells by its first bytes what a connection is, and hands it on.
    async fn admit(&self, stream: TcpStream, from: SocketAddr) {
        // Messages are small and wait for answers; held back, each would cost 40 ms.
        drop(stream.set_nodelay(true));
        // Whoever vanishes without a word would be waited for until this node stops.
        let keepalive = TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE);
        drop(SockRef::from(&stream).set_tcp_keepalive(&keepalive));
        match tokio::time::timeout(FIRST_BYTES_MAX, begins_with_magic(&stream)).await {
            Ok(Ok(true)) => match self.converse(stream).await {
                Ok(()) => {}
                Err(error @ codec::FrameError::Left) => debug!(%from, %error, "connection lost"),
                Err(error) => warn!(%from, %error, "connection refused"),
            },
            Ok(Ok(false)) => self.serve_http(stream, from).await,
            Ok(Err(error)) => debug!(%from, %error, "connection lost"),
            Err(_) => debug!(%from, "connection timed out before sending any data"),
        }
    }

    async fn serve_http(&self, stream: TcpStream, from: SocketAddr) {
        let app = self.app.clone().map_request(move |mut request: Request<Incoming>| {
            request.extensions_mut().insert(ConnectInfo(from));
            request
        });
        let service = TowerToHyperService::new(app);
        let served = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(HEADERS_MAX)
            .serve_connection(TokioIo::new(stream), service)
            .await;
        if let Err(error) = served {
            debug!(%from, %error, "connection lost");
        }
    }

    async fn converse(&self, stream: TcpStream) -> Result<(), codec::FrameError> {
        let (connection, hello) = codec::accept_for(
            stream,
            self.node.credentials(),
            self.node.cluster_version(),
            FIRST_BYTES_MAX,
        )
        .await?;
        match hello.service {
            Service::Raft | Service::Forward => self.node.serve(connection, hello).await,
            Service::Worker => Arc::clone(&self.sessions).serve(link::over(connection)).await,
            Service::Files => self.backend.serve_files(connection).await?,
        }
        Ok(())
    }
}

/// Whether a connection speaks the protocol of nodes and workers; otherwise it is HTTP.
async fn begins_with_magic(stream: &TcpStream) -> io::Result<bool> {
    let mut first = [0; codec::MAGIC.len()];
    loop {
        // Asked first: what has come by then is all.
        let is_over = stream.ready(Interest::READABLE).await?.is_read_closed();
        let length = stream.peek(&mut first).await?;
        if is_over || length == first.len() || !codec::MAGIC.starts_with(&first[..length]) {
            return Ok(first == codec::MAGIC);
        }
        // Part of the magic has come. The system cannot tell when the rest is here.
        tokio::time::sleep(PEEK_AGAIN).await;
    }
}

/// Tells people what has happened, on behalf of this node.
fn courier(config: &Config, node: &Node, advertised: &str, keyring: Arc<Keyring>) -> Courier {
    let (allowed, scripts) = (config.http_allow.clone(), config.alert_scripts.clone());
    let cluster = node.cluster().to_string();
    Courier::new(keyring, allowed, scripts, cluster, format!("http://{advertised}"))
}

/// The worker of this node asks this node, since it knows the leader.
fn worker_options(
    config: &Config,
    node: &Node,
    advertised: &str,
) -> Result<WorkerOptions, StartError> {
    let resources = capacity::offered(config.cpu, config.memory);
    let (name, labels) = (config.name.as_deref(), &config.labels);
    let profile = discovery::profile(name, labels, config.slots, resources)?;
    let servers = Seeds::new(vec![advertised.to_owned()], node.credentials());
    let mut options = WorkerOptions::new(config.data.join("worker"), profile, Arc::new(servers));
    options.node = Some(node.id());
    options.keeper.containment = config.containment;
    options.kinds.http_allow.clone_from(&config.http_allow);
    Ok(options)
}
