//! Remembers where the session last connected, so that file transfers work when every seed is down.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use async_trait::async_trait;
use quorate_runtime::output::replicas::FileConnection;

use crate::servers::{Link, Servers};

/// Adds the session's server, normally the leader, to the addresses for file transfers.
pub(crate) struct TrackedServers {
    seeds: Arc<dyn Servers>,
    connected: Mutex<Option<String>>,
}

impl TrackedServers {
    /// Wraps the servers that the worker was started with.
    pub(crate) fn new(seeds: Arc<dyn Servers>) -> Self {
        Self { seeds, connected: Mutex::default() }
    }
}

#[async_trait]
impl Servers for TrackedServers {
    fn addresses(&self) -> Vec<String> {
        self.seeds.addresses()
    }

    fn file_addresses(&self) -> Vec<String> {
        let mut addresses = self.seeds.file_addresses();
        let connected = self.connected.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let connected = connected.filter(|address| !addresses.contains(address));
        addresses.extend(connected);
        addresses
    }

    async fn connect(&self, address: &str) -> io::Result<Link> {
        let link = self.seeds.connect(address).await?;
        *self.connected.lock().unwrap_or_else(PoisonError::into_inner) = Some(address.to_owned());
        Ok(link)
    }

    async fn files(&self, address: &str) -> io::Result<FileConnection> {
        self.seeds.files(address).await
    }
}
