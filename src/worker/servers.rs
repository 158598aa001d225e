//! The interface through which a worker reaches the servers.

use std::io;

use async_trait::async_trait;
use quorate_model::FormatVersion;
use quorate_runtime::output::replicas::FileConnection;
use quorate_runtime::protocol::messages::{FromWorker, ToWorker};
use tokio::sync::mpsc;

/// A connection to a server, as two queues of messages. Dropping it closes it.
#[derive(Debug)]
pub struct Link {
    /// Messages to the server.
    pub(crate) to_leader: mpsc::Sender<FromWorker>,
    /// Messages from the server. The channel closes with the connection.
    pub(crate) from_leader: mpsc::Receiver<ToWorker>,
    /// The newest format that both ends support.
    pub(crate) format: FormatVersion,
}

/// The servers of the cluster, any of which may be the leader.
#[async_trait]
pub trait Servers: Send + Sync + 'static {
    /// Returns the addresses, most likely leader first. Called before each connection.
    fn addresses(&self) -> Vec<String>;

    /// Returns the addresses to try for the file service, nearest first.
    fn file_addresses(&self) -> Vec<String> {
        self.addresses()
    }

    /// Opens a session connection. The future may be dropped at any time.
    async fn connect(&self, address: &str) -> io::Result<Link>;

    /// Connects to a node's file service, to query or store replicas.
    async fn files(&self, address: &str) -> io::Result<FileConnection>;
}

/// Adds what a leader that speaks `format` cannot say.
pub(crate) fn complete_order(message: &mut ToWorker, format: FormatVersion) {
    // A leader of 0.2.0 knows only edition 1. Under 0.3.0, a script keeps that release's order.
    if let ToWorker::Start(start) = message
        && let Some(project) = start.project.0.as_mut().filter(|_| format < FormatVersion::V3)
    {
        project.prefers_installed.0 = project.may_have_modules();
    }
}
