//! Requests that a node forwards to the leader, or sends to one specific peer.
//!
//! Forwarding takes one hop: the receiver responds as leader, or reports that it is not the leader.
//! On the wire, a request is `(timeout in ms, ForwardRequest)`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use quorate_model::format::since;
use quorate_model::{BundleId, LogIndex, Request};
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::codec::{Endpoint, Service};
use crate::error::ProposeError;
use crate::node::membership::Joined;
use crate::node::proposals::Committed;
use crate::node::upgrade::Release;
use crate::node::vitals::VitalsReport;
use crate::replica::wall_clock::ClockReading;
use crate::store::history::{Record, RecordId};
use crate::transport::delays::Delays;
use crate::transport::rpc_client::{CallError, RpcClient};

/// How long a nearby node may take to accept a connection.
const CONNECT_DEADLINE: Duration = Duration::from_millis(500);

/// Time reserved for the response of a nearby node to travel back.
const RESPONSE_MARGIN: Duration = Duration::from_millis(50);

/// A request to the leader, unless the variant says that any node responds.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ForwardRequest {
    Propose(Box<Request>),
    ReadIndex,
    Join {
        address: String,
        voter: bool,
    },
    Remove {
        node: u64,
    },
    Transfer {
        to: Option<u64>,
    },
    /// One page of the history, in key order. Any node responds, once it has applied as much as
    /// the requester.
    History {
        after: Option<RecordId>,
        applied: LogIndex,
    },
    /// Whether the node has enough disk space to lead. Any node responds.
    Room,
    /// The state digest at `index`, if the node computes digests of this `kind`. Any node responds.
    Digest {
        index: LogIndex,
        kind: String,
    },
    /// Records a member's new address.
    Move {
        node: u64,
        address: String,
    },
    /// Marks a learner for promotion to voter.
    Promote {
        node: u64,
    },
    /// The node's clock reading. Any node responds.
    Clock,
    /// Adds a node in advance. The node will start at `address` and request to join.
    Announce {
        address: String,
        voter: bool,
    },
    /// The release that the node runs. Any node responds.
    #[serde(serialize_with = "since::<2, _, _>")]
    Release(()),
    /// The bundles on the node's disk. Any node responds.
    #[serde(serialize_with = "since::<2, _, _>")]
    Bundles(()),
    /// The node's clock and fsync time. Any node responds.
    #[serde(serialize_with = "since::<4, _, _>")]
    Vitals(()),
}

/// The response to a [`ForwardRequest`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ForwardResponse {
    Committed(Committed),
    Index(LogIndex),
    Joined(Joined),
    Done,
    /// One page of the history. Empty at the end.
    Records(Vec<Record>),
    /// The digest, if the node still has it.
    Digest(Option<u64>),
    Clock(ClockReading),
    /// Like [`Records`](Self::Records), but from a node that has lost runs.
    Remains(Vec<Record>),
    /// The id and the release of the responding node.
    #[serde(serialize_with = "since::<2, _, _>")]
    Release((u64, Release)),
    /// The id and the stored bundles of the responding node.
    #[serde(serialize_with = "since::<2, _, _>")]
    Bundles((u64, BTreeSet<BundleId>)),
    #[serde(serialize_with = "since::<4, _, _>")]
    Vitals(VitalsReport),
}

/// Sends requests over a lazily opened connection, which is reused while the address is the same.
#[derive(Debug, Default)]
pub(crate) struct Forwarder {
    cached: Mutex<CachedClient>,
    /// Without measurements, connecting may take all the time of a request.
    delays: Option<Arc<Delays>>,
}

#[derive(Debug, Default)]
struct CachedClient {
    client: Option<(String, RpcClient)>,
    failed_at: Option<Instant>,
}

impl Forwarder {
    pub(crate) fn new(delays: Arc<Delays>) -> Self {
        Self { cached: Mutex::default(), delays: Some(delays) }
    }

    fn for_network(&self, base: Duration) -> Option<Duration> {
        self.delays.as_ref().map(|delays| delays.for_network(base))
    }

    /// Sends a request to the node at `address`, and waits for the response until `until`.
    pub(crate) async fn call(
        &self,
        endpoint: &Endpoint,
        address: &str,
        request: &ForwardRequest,
        until: Instant,
    ) -> Result<ForwardResponse, ProposeError> {
        let no_leader = || ProposeError::NoLeader { leader: Some(address.to_owned()) };
        let client = self.client_for(endpoint, address, until).await.ok_or_else(no_leader)?;
        let wait = until.saturating_duration_since(Instant::now());
        // The peer times out first, so that a definite "no effect" arrives instead of no response.
        let margin = self.for_network(RESPONSE_MARGIN).unwrap_or(RESPONSE_MARGIN);
        let remote_wait = wait.saturating_sub(margin.min(wait / 10));
        let wait_ms = u64::try_from(remote_wait.as_millis()).unwrap_or(u64::MAX);
        let response = client
            .call::<_, Result<ForwardResponse, ProposeError>>(&(wait_ms, request), wait)
            .await;
        match response {
            Ok(response) => response,
            Err(CallError::NotSent(error)) => {
                tracing::debug!(address, %error, "could not send the request to the leader");
                Err(no_leader())
            }
            Err(CallError::Lost(error)) => {
                tracing::debug!(address, %error, "the leader did not respond");
                self.discard(&client).await;
                Err(ProposeError::Unknown)
            }
        }
    }

    async fn client_for(
        &self,
        endpoint: &Endpoint,
        address: &str,
        until: Instant,
    ) -> Option<RpcClient> {
        let started = Instant::now();
        let mut cached = tokio::time::timeout_at(until, self.cached.lock()).await.ok()?;
        if let Some((to, client)) = &cached.client
            && to == address
            && !client.is_broken()
        {
            return Some(client.clone());
        }
        // A connection attempt failed while this caller waited for the lock: share its result.
        if cached.failed_at.is_some_and(|failed_at| failed_at > started) {
            return None;
        }
        let remaining = until.saturating_duration_since(Instant::now());
        let deadline = remaining.min(self.for_network(CONNECT_DEADLINE).unwrap_or(remaining));
        match RpcClient::open(address, endpoint, Service::Forward, deadline).await {
            Ok(client) => {
                cached.client = Some((address.to_owned(), client.clone()));
                Some(client)
            }
            Err(error) => {
                cached.failed_at = Some(Instant::now());
                tracing::debug!(address, %error, "could not connect to the leader");
                None
            }
        }
    }

    /// Drops a connection that gave no response. The peer may have died without closing it.
    async fn discard(&self, failed: &RpcClient) {
        let mut cached = self.cached.lock().await;
        if cached.client.as_ref().is_some_and(|(_, client)| client.is_same(failed)) {
            cached.client = None;
        }
    }
}
