//! Connects to the servers with a worker credential.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use quorate_raft::codec::{self, FrameError, Service};
use quorate_runtime::output::replicas::FileConnection;
use quorate_runtime::protocol::credential::{CredentialProof, CredentialResponse, context};
use quorate_wire::worker_credential::WorkerKeys;
use tokio::time::Instant;

use super::discovery;
use crate::servers::{CONNECT_MAX, Link, Servers};

/// How often a refusal by the same server is logged. The worker retries about once a second.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// Why a connection with a credential failed.
#[derive(Debug, thiserror::Error)]
pub enum DialError {
    #[error(
        "the server refused the worker credential: it was revoked or belongs to another cluster; \
         create one with `quorate worker credential create NAME` and pass its file to --credential"
    )]
    Refused,
    #[error(
        "the server could not prove that it knows the worker credential, so it is not a node of \
         this cluster; check --server, and that no proxy terminates TLS in between"
    )]
    Impostor,
    #[error("the server cannot check the worker credential while it has no leader")]
    Unavailable,
    #[error("cannot connect with the worker credential: {0}")]
    Handshake(#[from] FrameError),
}

/// Opens a connection on which both ends have proved that they know the credential.
///
/// # Errors
///
/// Fails if the server is unreachable, refuses the credential or does not know it.
pub async fn dial(
    address: &str,
    service: Service,
    keys: &WorkerKeys,
) -> Result<FileConnection, DialError> {
    let handshake = async {
        let mut connection = codec::dial_unverified(address, service, CONNECT_MAX).await?;
        let context = context(&connection);
        let proof = CredentialProof { id: keys.verifier().id, proof: keys.prove(&context) };
        connection.send(&proof).await?;
        match connection.receive().await? {
            CredentialResponse::Accepted { proof } if keys.is_server(&context, &proof) => {
                Ok(connection.verified())
            }
            CredentialResponse::Accepted { .. } => Err(DialError::Impostor),
            CredentialResponse::Refused => Err(DialError::Refused),
            CredentialResponse::Unavailable => Err(DialError::Unavailable),
        }
    };
    let finished = tokio::time::timeout(CONNECT_MAX, Box::pin(handshake)).await;
    finished.map_err(|_| FrameError::Late(CONNECT_MAX))?
}

/// The seed servers of a worker that has a credential.
///
/// A refusal is not authenticated, so it never stops the worker or its tasks. Without renewals, the
/// lease does that.
#[derive(Debug)]
pub struct CredentialServers {
    addresses: Vec<String>,
    keys: WorkerKeys,
    /// When the last failure was logged, for each server that has not accepted the worker since.
    warned: Mutex<BTreeMap<String, Instant>>,
}

impl CredentialServers {
    /// Creates a seed list with the credential for connecting to it.
    pub fn new(addresses: Vec<String>, keys: WorkerKeys) -> Self {
        Self { addresses, keys, warned: Mutex::default() }
    }

    async fn open(&self, address: &str, service: Service) -> io::Result<FileConnection> {
        let dial = |address: String| async move { dial(&address, service, &self.keys).await };
        let result = discovery::dial_any(address, dial, is_outage).await;
        let mut warned = self.warned.lock().unwrap_or_else(PoisonError::into_inner);
        match &result {
            Ok(_) => drop(warned.remove(address)),
            Err(error) if is_outage(error) => {}
            Err(_) if warned.get(address).is_some_and(|at| at.elapsed() < WARN_EVERY) => {}
            Err(error) => {
                warned.insert(address.to_owned(), Instant::now());
                tracing::warn!(address, "{error}");
            }
        }
        result.map_err(io::Error::other)
    }
}

/// Whether the failure is normal while a server restarts or the cluster elects a leader.
fn is_outage(error: &DialError) -> bool {
    matches!(
        error,
        DialError::Unavailable
            | DialError::Handshake(FrameError::Io(_) | FrameError::Late(_) | FrameError::Left)
    )
}

#[async_trait]
impl Servers for CredentialServers {
    fn addresses(&self) -> Vec<String> {
        self.addresses.clone()
    }

    async fn connect(&self, address: &str) -> io::Result<Link> {
        self.open(address, Service::Worker).await.map(discovery::session_link)
    }

    async fn files(&self, address: &str) -> io::Result<FileConnection> {
        self.open(address, Service::Files).await
    }
}
