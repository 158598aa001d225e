//! The state shared by a node's handles, its background tasks and its shutdown.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio_util::sync::CancellationToken;

use crate::codec::Endpoint;
use crate::node::election::Contact;
use crate::node::fitness::Probed;
use crate::node::forward::Forwarder;
use crate::node::leadership::Leadership;
use crate::node::proposals::Proposals;
use crate::node::reads::Reads;
use crate::node::tasks::divergence::ConsistencyCheck;
use crate::platform;
use crate::replica::Raft;
use crate::replica::state_machine::Replica;
use crate::store::bundles::BundleStore;
use crate::store::health::Storage;
use crate::store::log_store::LogStore;
use crate::store::peers::Peers;
use crate::transport::delays::Delays;
use crate::transport::network::Network;

/// A node, shared by its handles.
pub(crate) struct Inner {
    pub(crate) id: u64,
    pub(crate) endpoint: Endpoint,
    pub(crate) delays: Arc<Delays>,
    pub(crate) network: Network,
    pub(crate) raft: Raft,
    pub(crate) replica: Arc<Replica>,
    pub(crate) peers: Arc<Peers>,
    /// The log, for reading past entries. `None` once the node has stopped.
    pub(crate) log: Mutex<Option<LogStore>>,
    pub(crate) storage: Storage,
    pub(crate) bundles: BundleStore,
    pub(crate) proposals: Arc<Proposals>,
    pub(crate) reads: Reads,
    pub(crate) forwarder: Forwarder,
    pub(crate) leadership: watch::Sender<Leadership>,
    pub(crate) contact: Arc<Contact>,
    pub(crate) probed: Arc<Probed>,
    pub(crate) agreement: Mutex<ConsistencyCheck>,
    /// The ids of learners added for nodes that have not started yet, by address. Kept only in
    /// memory, so that each id is given to at most one node.
    pub(crate) announced: Mutex<BTreeMap<String, u64>>,
    /// Set while this node transfers leadership because its disk is full.
    pub(crate) is_stepping_down: AtomicBool,
    /// Why the node stopped, once it has.
    pub(crate) stopped: watch::Sender<Option<String>>,
    /// Cancelled when the node stops, which closes its connections.
    pub(crate) stopping: CancellationToken,
    pub(crate) tasks: Mutex<Vec<AbortHandle>>,
    numbers: AtomicU64,
    is_stopping: AtomicBool,
}

impl std::fmt::Debug for Inner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let cluster = self.endpoint.cluster;
        f.debug_struct("Node").field("id", &self.id).field("cluster", &cluster).finish()
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.abort_tasks();
        self.stopping.cancel();
    }
}

impl Inner {
    pub(crate) fn new(
        id: u64,
        network: Network,
        raft: Raft,
        log: LogStore,
        bundles: BundleStore,
    ) -> Self {
        let Network { endpoint, replica, peers, delays, .. } = network.clone();
        let contact = Arc::new(Contact::new(Arc::clone(&delays)));
        Self {
            id,
            endpoint,
            network,
            reads: Reads::start(raft.clone(), Arc::clone(&contact), Arc::clone(&delays)),
            raft,
            storage: replica.storage.clone(),
            bundles,
            replica,
            peers,
            log: Mutex::new(Some(log)),
            proposals: Arc::default(),
            forwarder: Forwarder::new(Arc::clone(&delays)),
            delays,
            leadership: watch::Sender::default(),
            contact,
            probed: Arc::default(),
            agreement: Mutex::default(),
            announced: Mutex::default(),
            is_stepping_down: AtomicBool::new(false),
            stopped: watch::Sender::default(),
            stopping: CancellationToken::new(),
            tasks: Mutex::default(),
            numbers: AtomicU64::new(0),
            is_stopping: AtomicBool::new(false),
        }
    }

    /// Spawns a task that is aborted when the node stops.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let handle = platform::spawn(task).abort_handle();
        self.tasks.lock().unwrap_or_else(PoisonError::into_inner).push(handle);
    }

    fn abort_tasks(&self) {
        let tasks = self.tasks.lock().unwrap_or_else(PoisonError::into_inner);
        tasks.iter().for_each(AbortHandle::abort);
    }

    /// Returns a number that is unique within this node's lifetime.
    pub(crate) fn next_number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed)
    }

    /// Stops the node permanently. Returns once it no longer votes, acknowledges or responds.
    pub(crate) async fn stop(self: &Arc<Self>, reason: String) {
        if !self.is_stopping.swap(true, Ordering::AcqRel) {
            // Use a separate task, so that shutdown completes even if the caller is cancelled.
            let inner = Arc::clone(self);
            platform::spawn(async move {
                inner.end().await;
                inner.stopped.send_replace(Some(reason));
                inner.abort_tasks();
            });
        }
        // Cannot fail: `self` owns the sender.
        let _ = self.stopped.subscribe().wait_for(Option::is_some).await;
    }

    async fn end(&self) {
        self.stopping.cancel();
        self.proposals.close();
        self.storage.close();
        if self.raft.shutdown().await.is_err() {
            tracing::warn!("the Raft core stopped with an error");
        }
        self.network.close();
        self.leadership.send_modify(|leadership| leadership.leads = false);
        *self.log.lock().unwrap_or_else(PoisonError::into_inner) = None;
        let replica = Arc::clone(&self.replica);
        // Checkpoint the history to shorten the next replay, then close sled's files.
        let closed = platform::blocking(move || {
            let index = *replica.applied.borrow();
            // Never retry after a storage failure: the fsync could falsely succeed.
            let has_failed = replica.storage.has_failed();
            let checkpoint = if has_failed { Ok(()) } else { replica.history.checkpoint(index) };
            replica.history.close();
            checkpoint
        });
        if let Ok(Err(error)) = closed.await {
            tracing::warn!(%error, "could not flush the history; it will be repaired from the log");
        }
    }
}
