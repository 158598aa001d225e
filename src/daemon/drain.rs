//! Drains a server's embedded worker before the server shuts down.

use std::time::Duration;

use super::Server;

impl Server {
    /// Takes no new tasks and waits up to `limit` for the running ones, while the node keeps
    /// serving. Returns whether they all finished.
    pub(crate) async fn drain(&self, limit: Duration) -> bool {
        match &self.worker {
            Some(worker) => worker.drain(limit).await,
            None => true,
        }
    }
}
