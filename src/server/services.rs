//! Starts the long-running services of a node.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use quorate_raft::Node;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::acceptor::Acceptor;
use crate::backend::{FileStores, NodeBackend};
use crate::caps::Caps;
pub use crate::file_triggers::HiddenPaths;
use crate::leader::{self, Sessions};
use crate::metrics_history::MetricsHistory;
use crate::notifier::Notifier;
use crate::{file_triggers, health_monitor};

/// The parts that a node's services are built from.
pub struct Services {
    /// The Raft node.
    pub node: Node,
    /// The node's port.
    pub listener: TcpListener,
    /// Handles the connections to that port.
    pub acceptor: Acceptor,
    /// The sessions of workers.
    pub sessions: Arc<Sessions>,
    /// Delivers alerts.
    pub notifier: Arc<Notifier>,
    /// The limits on live runs and workflows.
    pub caps: Arc<Caps>,
    /// The bundles, and the replicas of logs and artifacts.
    pub files: FileStores,
    /// Recent values of the metrics.
    pub samples: MetricsHistory,
    /// The longest wait before a follower starts an election.
    pub election_timeout: Duration,
    /// The paths that file triggers must not see.
    pub hidden: HiddenPaths,
    /// Supplies the node's conditions.
    pub backend: Arc<NodeBackend>,
    /// With `--log-audit`, the file that holds the number of the last logged record.
    pub audit_cursor: Option<std::path::PathBuf>,
}

impl Services {
    /// Runs every service in `tasks` until `stop` is cancelled.
    ///
    /// A future is compiled in the crate that spawns it. Spawning here keeps the server's code out
    /// of the top package, which every change recompiles.
    pub fn spawn(self, tasks: &TaskTracker, stop: &CancellationToken) {
        let Self { node, sessions, notifier, caps, .. } = self;
        tasks.spawn(Arc::new(self.acceptor).accept(self.listener, stop.clone()));
        tasks.spawn(self.samples.watch(node.clone(), Arc::clone(&sessions), stop.clone()));
        let uploads = self.files.retainer.uploads.clone();
        let storage = crate::storage_watch::run(node.clone(), Arc::clone(&sessions), uploads);
        let (keyring, allowed) = (Arc::clone(&notifier.keyring), notifier.allowed.clone());
        let lister = file_triggers::Lister { keyring, allowed };
        let triggers = file_triggers::watch(
            node.clone(),
            Arc::clone(&caps),
            lister,
            self.hidden,
            stop.clone(),
        );
        let conditions = self.backend.conditions.clone().watch();
        let acting = [
            stop.clone().run_until_cancelled_owned(storage).map(drop).boxed(),
            stop.clone().run_until_cancelled_owned(conditions).map(drop).boxed(),
            self.files.maintain(stop.clone()).boxed(),
            triggers.boxed(),
        ];
        // These services act on the state, so they wait until it has a version that they know.
        for service in acting {
            let (node, stop) = (node.clone(), stop.clone());
            tasks.spawn(async move {
                if stop.run_until_cancelled(node.until_serving()).await.is_some() {
                    service.await;
                }
            });
        }
        if let Some(cursor) = self.audit_cursor {
            tasks.spawn(crate::audit_log::run(node.clone(), cursor, stop.clone()));
        }
        let alerts = Arc::clone(&notifier);
        tasks.spawn(leader::run(node.clone(), sessions, alerts, caps, stop.clone()));
        tasks.spawn(health_monitor::run(node, notifier, self.election_timeout, stop.clone()));
    }
}
