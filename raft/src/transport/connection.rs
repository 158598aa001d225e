//! A reconnecting peer connection, and the greeting that verifies both nodes' identities.

use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::codec::Service;
use crate::platform;
use crate::transport::message::{PeerRequest, PeerResponse};
use crate::transport::network::{Network, unexpected};
use crate::transport::rpc_client::RpcClient;

/// How long a nearby peer may take to accept a connection.
const CONNECT_DEADLINE: Duration = Duration::from_millis(500);

/// How long a peer may take to persist this node's identity, before its disk has been measured.
const GREET_DEADLINE: Duration = Duration::from_secs(3);

/// How long a connection between fast machines may go without a response before it is replaced.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(1);

/// A connection to a peer, opened on demand and reopened when it becomes unusable.
#[derive(Debug, Default)]
pub(super) struct PeerConnection {
    /// The client, and the time of its last greeting.
    client: Option<(RpcClient, Instant)>,
    /// The connection attempt in progress, if any. It runs in the background, because it takes
    /// several round trips and its caller may give up sooner.
    opening: JoinSet<Result<(RpcClient, Instant), String>>,
}

impl PeerConnection {
    /// Returns the client, and the time of its last greeting.
    pub(super) async fn client(
        &mut self,
        to: (u64, &str),
        network: &Network,
    ) -> Result<(RpcClient, Instant), String> {
        self.open(to, network);
        if let Some(client) = &self.client {
            return Ok(client.clone());
        }
        let opened = self.opening.join_next().await.expect("one was spawned");
        let client = opened.map_err(|error| error.to_string()).flatten()?;
        Ok(self.client.insert(client).clone())
    }

    /// Starts to connect, unless there is a usable connection or an attempt in progress.
    pub(super) fn open(&mut self, (id, address): (u64, &str), network: &Network) {
        // Collect attempts whose caller gave up. Their failures are stale, so ignore them.
        while let Some(opened) = self.opening.try_join_next() {
            self.client = opened.ok().and_then(Result::ok).or_else(|| self.client.take());
        }
        // Checked before each use, because the caller of a lost request may have given up early.
        let silence_max = network.delays.for_heartbeat(SILENCE_MAX);
        self.client.take_if(|(client, _)| client.is_broken() || client.is_silent(silence_max));
        if self.client.is_none() && self.opening.is_empty() {
            // The peer's address may have changed since this client was created.
            let address = network.replica.address_of(id).unwrap_or_else(|| address.to_owned());
            let network = network.without_connections();
            self.opening.spawn(platform::task(async move {
                Ok((connect(&network, id, &address).await?, Instant::now()))
            }));
        }
    }

    /// Records the result of another greeting on `client`, which began at `at`.
    pub(super) fn note_greeting(&mut self, client: &RpcClient, at: Option<Instant>) {
        if self.client.as_ref().is_some_and(|(current, _)| current.is_same(client)) {
            self.client = at.map(|at| (client.clone(), at));
        }
    }
}

/// Connects to a peer and exchanges greetings. On success, each node has verified the other's
/// identity and that the other has lost no acknowledged data.
///
/// Every Raft request travels on such a connection. A process that has taken over the address of
/// `node` therefore never votes or acknowledges in its name: both ends compare the ids.
pub(crate) async fn connect(
    network: &Network,
    node: u64,
    address: &str,
) -> Result<RpcClient, String> {
    let deadline = network.delays.for_connection(node, CONNECT_DEADLINE);
    let client = RpcClient::open(address, &network.endpoint, Service::Raft, deadline).await;
    let client = client.map_err(|error| error.to_string())?;
    greet(network, &client, node, network.delays.for_disks(GREET_DEADLINE)).await?;
    Ok(client)
}

/// Exchanges greetings on a connection to `node`.
pub(super) async fn greet(
    network: &Network,
    client: &RpcClient,
    node: u64,
    deadline: Duration,
) -> Result<(), String> {
    let Network { peers, replica, .. } = network;
    let greeting = PeerRequest::GreetNode((peers.claim(), node));
    let response = client.call(&greeting, deadline).await;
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
        peers.check_own_watermark(node, &past);
        "the peer's record of this node does not match this data directory".to_owned()
    })?;
    if other.node != node {
        return Err(format!("reached node {} instead of node {node}", other.node));
    }
    match peers.record_claim(other).await {
        Ok(()) => Ok(()),
        Err(past) => {
            // The peer stops when it receives this. If the message is lost, the next connection
            // resends it.
            drop(client.send(&PeerRequest::Forgot(past)).await);
            Err("the peer has lost data that it had acknowledged".to_owned())
        }
    }
}
