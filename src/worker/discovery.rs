//! The seed servers through which this process's worker finds the leader, and the worker's profile.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use quorate_model::Name;
use quorate_model::workflow::Resources;
use quorate_raft::codec::{self, Credentials, Endpoint, FrameError, Service};
use quorate_raft::{ClusterId, platform};
use quorate_runtime::output::replicas::FileConnection;
use quorate_runtime::protocol::link;

use crate::capacity::default_slots;
use crate::identity::Profile;
use crate::servers::{CONNECT_MAX, Link, Servers, first_success};

/// How long one address of a name may stay silent before the next one is tried beside it.
const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(200);

/// Resolves `name`, and returns the first connection that `dial` opens to one of its addresses. If
/// all fail, prefers an error that is not `is_outage`, because it says more.
pub(super) async fn dial_any<T, E: From<FrameError>, F: Future<Output = Result<T, E>>>(
    name: &str,
    dial: impl Fn(String) -> F,
    is_outage: impl Fn(&E) -> bool,
) -> Result<T, E> {
    let addresses = platform::resolve_or_recall(name).await.map_err(FrameError::Io)?;
    let attempts: Vec<F> = addresses.into_iter().map(dial).collect();
    first_success(attempts, NEXT_ADDRESS_AFTER).await.map_err(|errors| {
        errors.into_iter().min_by_key(is_outage).unwrap_or_else(|| FrameError::Left.into())
    })
}

/// The servers known at startup. Each of them can redirect to the leader.
#[derive(Clone, Debug)]
pub struct SeedServers {
    addresses: Vec<String>,
    endpoint: Endpoint,
    /// The servers whose refusal has been logged since the last connection to them.
    refused_by: Arc<Mutex<BTreeSet<String>>>,
}

impl SeedServers {
    /// Creates a seed list with the credentials for connecting to it.
    pub fn new(addresses: Vec<String>, credentials: Credentials) -> Self {
        Self::secured(addresses, credentials.into())
    }

    /// Like [`new`](Self::new), for a worker that may have several keys or be strict.
    pub fn secured(addresses: Vec<String>, endpoint: Endpoint) -> Self {
        Self { addresses, endpoint, refused_by: Arc::default() }
    }

    async fn open(&self, address: &str, service: Service) -> io::Result<FileConnection> {
        let dial = |address: String| async move {
            let connection = codec::dial(&address, &self.endpoint, service, CONNECT_MAX).await?;
            if connection.cluster == ClusterId::NONE {
                return Err(io::Error::other("the server has not joined a cluster yet").into());
            }
            Ok(connection)
        };
        let is_outage = |error: &FrameError| !matches!(error, FrameError::Refused(_));
        let connection = dial_any(address, dial, is_outage).await;
        self.report(address, connection.as_ref().err());
        connection.map_err(|error| {
            if let FrameError::Io(cause) = error { cause } else { io::Error::other(error) }
        })
    }

    /// Logs a refusal once. A worker with a wrong key would otherwise retry in silence.
    fn report(&self, address: &str, error: Option<&FrameError>) {
        let mut refused_by = self.refused_by.lock().unwrap_or_else(PoisonError::into_inner);
        match error {
            None => drop(refused_by.remove(address)),
            Some(FrameError::Refused(reason)) if refused_by.insert(address.to_owned()) => {
                tracing::warn!(address, reason, "the handshake with a server failed");
            }
            Some(_) => {}
        }
    }
}

#[async_trait]
impl Servers for SeedServers {
    fn addresses(&self) -> Vec<String> {
        self.addresses.clone()
    }

    async fn connect(&self, address: &str) -> io::Result<Link> {
        self.open(address, Service::Worker).await.map(session_link)
    }

    async fn files(&self, address: &str) -> io::Result<FileConnection> {
        self.open(address, Service::Files).await
    }
}

/// Starts to exchange session messages over an authenticated connection.
pub(super) fn session_link(connection: FileConnection) -> Link {
    let cluster = connection.cluster;
    let link = link::from_connection(connection);
    Link { to_leader: link.outgoing, from_leader: link.incoming, cluster }
}

/// Builds a worker's profile. The name defaults to the hostname, and the default number of slots
/// depends on the core count.
///
/// # Errors
///
/// Fails if the name or a label key is not a valid [`Name`].
pub fn profile(
    name: Option<&str>,
    labels: &BTreeMap<String, String>,
    slots: Option<u32>,
    resources: Resources,
) -> Result<Profile, quorate_model::NameError> {
    let name = match name {
        Some(name) => name.parse()?,
        None => host_name(),
    };
    let label = |(name, value): (&String, &String)| Ok((name.parse::<Name>()?, value.clone()));
    let labels = labels.iter().map(label).collect::<Result<_, _>>()?;
    let slots = slots.unwrap_or_else(default_slots);
    Ok(Profile { name, labels, slots, resources })
}

/// Returns the hostname, or `worker` if it is not a valid name.
fn host_name() -> Name {
    let text = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let found = text.trim().parse().ok();
    found.unwrap_or_else(|| "worker".parse().expect("the default name is valid"))
}
