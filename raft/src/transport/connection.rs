//! A reconnecting peer connection, and the greeting that verifies both nodes' identities.

use std::sync::Arc;
use std::time::Duration;

use quorate_model::FormatVersion;
use tokio::task::JoinSet;

use crate::codec::{Endpoint, Service};
use crate::platform;
use crate::replica::state_machine::Replica;
use crate::store::peers::Peers;
use crate::transport::message::{PeerRequest, PeerResponse};
use crate::transport::network::{Network, unexpected};
use crate::transport::rpc_client::RpcClient;

/// How long a peer may take to accept a connection.
const CONNECT_DEADLINE: Duration = Duration::from_millis(500);

/// How long a peer may take to persist this node's identity. A slow disk needs a second or two.
const GREET_DEADLINE: Duration = Duration::from_secs(2);

/// How long a connection may go without a response before it is replaced.
const SILENCE_MAX: Duration = Duration::from_secs(1);

/// A connection to a peer, opened on demand and reopened when it becomes unusable.
#[derive(Debug)]
pub(super) struct PeerConnection {
    client: Option<RpcClient>,
    /// The connection attempt in progress, if any. Connecting takes several round trips, but
    /// openraft cancels a heartbeat when the next one is due. The attempt therefore runs in the
    /// background; otherwise nodes 10 ms apart would never connect.
    opening: JoinSet<Result<RpcClient, String>>,
    /// The age at which a connection is replaced.
    age_max: Duration,
}

impl PeerConnection {
    pub(super) fn new(age_max: Duration) -> Self {
        Self { client: None, opening: JoinSet::new(), age_max }
    }

    pub(super) async fn client(
        &mut self,
        to: (u64, &str),
        network: &Network,
    ) -> Result<RpcClient, String> {
        // Collect attempts whose caller gave up. Their failures are stale, so ignore them.
        while let Some(opened) = self.opening.try_join_next() {
            self.client = opened.ok().and_then(Result::ok).or_else(|| self.client.take());
        }
        let client =
            self.client.take_if(|client| !is_usable(client) || client.age() > self.age_max);
        drop(client);
        if let Some(client) = &self.client {
            return Ok(client.clone());
        }
        if self.opening.is_empty() {
            let Network { endpoint, peers, replica, .. } = network.clone();
            let (id, address) = to;
            // The peer's address may have changed since this client was created.
            let address = replica.address_of(id).unwrap_or_else(|| address.to_owned());
            self.opening.spawn(platform::task(async move {
                connect(&endpoint, &peers, &replica, id, &address).await
            }));
        }
        let opened = self.opening.join_next().await.expect("one was spawned");
        let client = opened.map_err(|error| error.to_string()).flatten()?;
        Ok(self.client.insert(client).clone())
    }
}

/// Connects to a peer and exchanges greetings. On success, each node has verified the other's
/// identity and that the other has lost no acknowledged data.
///
/// Every Raft request travels on such a connection. A process that has taken over the address of
/// `node` therefore never votes or acknowledges in its name: both ends compare the ids, or only the
/// caller if one end runs release 0.1.0.
pub(crate) async fn connect(
    own: &Endpoint,
    peers: &Arc<Peers>,
    replica: &Replica,
    node: u64,
    address: &str,
) -> Result<RpcClient, String> {
    let client = RpcClient::open(address, own, Service::Raft, CONNECT_DEADLINE).await;
    let client = client.map_err(|error| error.to_string())?;
    let greeting = if client.format() == FormatVersion::V1 {
        PeerRequest::Greet(peers.claim())
    } else {
        PeerRequest::GreetNode((peers.claim(), node))
    };
    let response = client.call(&greeting, GREET_DEADLINE).await;
    let response = response.map_err(|error| error.to_string())?;
    let greeted = if let PeerResponse::GreetedAbsent(other, entry) = response {
        if replica.was_member_before(peers.node(), entry) {
            peers.leave();
            return Err("this node was removed".to_owned());
        }
        // The peer has not yet learned that this node joined.
        Ok(other)
    } else {
        let PeerResponse::Greeted(greeted) = response else {
            return Err(unexpected(&response).to_string());
        };
        greeted
    };
    let other = greeted.map_err(|past| {
        peers.check_own_watermark(&past);
        "the peer's record of this node does not match this data directory".to_owned()
    })?;
    if other.node != node {
        return Err(format!("reached node {} instead of node {node}", other.node));
    }
    match peers.record_claim(other).await {
        Ok(()) => Ok(client),
        Err(past) => {
            // The peer stops when it receives this. If the message is lost, the next connection
            // resends it.
            drop(client.send(&PeerRequest::Forgot(past)).await);
            Err("the peer has lost data that it had acknowledged".to_owned())
        }
    }
}

/// Whether to keep a connection. Checked before each use rather than on a missed response, because
/// openraft may cancel the call long before that.
fn is_usable(client: &RpcClient) -> bool {
    !client.is_broken() && !client.is_silent(SILENCE_MAX)
}
