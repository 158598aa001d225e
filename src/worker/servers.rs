//! The interface through which a worker reaches the servers.

use std::io;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use quorate_raft::ClusterId;
use quorate_runtime::output::replicas::FileConnection;
use quorate_runtime::protocol::messages::{FromWorker, ToWorker};
use tokio::sync::mpsc;

/// The timeout for connecting and authenticating. With TLS, an older server and a second cluster
/// key, that takes a dozen round trips. Other addresses are tried meanwhile.
pub(crate) const CONNECT_MAX: Duration = Duration::from_secs(5);

/// How long one server may stay silent before the next is tried beside it.
pub(crate) const NEXT_SERVER_AFTER: Duration = Duration::from_millis(500);

/// A connection to a server, as two queues of messages. Dropping it closes it.
#[derive(Debug)]
pub struct Link {
    /// Messages to the server.
    pub(crate) to_leader: mpsc::Sender<FromWorker>,
    /// Messages from the server. The channel closes with the connection.
    pub(crate) from_leader: mpsc::Receiver<ToWorker>,
    /// The server's cluster.
    pub(crate) cluster: ClusterId,
}

/// The servers of the cluster, any of which may be the leader.
#[async_trait]
pub trait Servers: Send + Sync + 'static {
    /// Returns the addresses, in the order in which to try them.
    fn addresses(&self) -> Vec<String>;

    /// Whether an address has failed recently, and should be tried after the others.
    fn has_failed(&self, _address: &str) -> bool {
        false
    }

    /// Opens a session connection. The future may be dropped at any time.
    async fn connect(&self, address: &str) -> io::Result<Link>;

    /// Connects to a node's file service, to query or store replicas.
    async fn files(&self, address: &str) -> io::Result<FileConnection>;
}

/// Returns the first success. Each attempt starts when an earlier one fails, or after `stagger`.
///
/// # Errors
///
/// Returns all errors in the order of their arrival, if no attempt succeeds.
pub(crate) async fn first_success<T, E, F: Future<Output = Result<T, E>>>(
    attempts: Vec<F>,
    stagger: Duration,
) -> Result<T, Vec<E>> {
    let mut attempts = attempts.into_iter();
    let (mut running, mut errors) = (FuturesUnordered::new(), Vec::new());
    loop {
        running.extend(attempts.next().map(Box::pin));
        match tokio::time::timeout(stagger, running.next()).await {
            Ok(Some(Ok(found))) => return Ok(found),
            Ok(Some(Err(error))) => errors.push(error),
            Ok(None) => return Err(errors),
            Err(_) => {}
        }
    }
}

/// Runs `attempt` on the addresses as in [`first_success`].
///
/// # Errors
///
/// Returns the last error with its address, if no attempt succeeds.
pub(crate) async fn any_server<T, F: Future<Output = io::Result<T>>>(
    addresses: Vec<String>,
    attempt: impl Fn(String) -> F,
) -> Result<T, String> {
    let mut attempts = Vec::new();
    for address in addresses {
        let result = attempt(address.clone());
        attempts.push(async move { result.await.map_err(|error| format!("{address}: {error}")) });
    }
    let found = first_success(attempts, NEXT_SERVER_AFTER).await;
    found.map_err(|mut all| all.pop().unwrap_or_else(|| "no server address is known".to_owned()))
}
