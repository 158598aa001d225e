//! A reconnecting peer connection, and the greeting that verifies both nodes' identities.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::task::JoinSet;

use super::{Network, PeerAsk, PeerTold, unexpected};
use crate::codec::{Credentials, Service};
use crate::link::Link;
use crate::machine;
use crate::node::Inner;
use crate::peers::Peers;
use crate::state_machine::Replica;

/// How long a peer may take to accept a connection.
const CONNECT_DEADLINE: Duration = Duration::from_millis(500);

/// How long a peer may take to persist this node's identity. A slow disk needs a second or two.
const GREET_DEADLINE: Duration = Duration::from_secs(2);

/// The interval at which this node reports its durable log index to the other voters.
const REMIND_EVERY: Duration = Duration::from_secs(60);

/// How long a connection may go without a response before it is replaced.
const SILENCE_MAX: Duration = Duration::from_secs(1);

/// A connection to a peer, opened on demand and reopened when it becomes unusable.
#[derive(Debug)]
pub(super) struct Line {
    link: Option<Link>,
    /// The connection attempt in progress, if any. Connecting takes several round trips, but
    /// openraft cancels a heartbeat when the next one is due. The attempt therefore runs in the
    /// background; otherwise nodes 10 ms apart would never connect.
    opening: JoinSet<Result<Link, String>>,
    /// The age at which a connection is replaced.
    age_max: Duration,
}

impl Line {
    pub(super) fn new(age_max: Duration) -> Self {
        Self { link: None, opening: JoinSet::new(), age_max }
    }

    pub(super) async fn link(
        &mut self,
        to: (u64, &str),
        network: &Network,
    ) -> Result<Link, String> {
        // Collect attempts whose caller gave up. Their failures are stale, so ignore them.
        while let Some(opened) = self.opening.try_join_next() {
            self.link = opened.ok().and_then(Result::ok).or_else(|| self.link.take());
        }
        let link = self.link.take_if(|link| !is_usable(link) || link.age() > self.age_max);
        drop(link);
        if let Some(link) = &self.link {
            return Ok(link.clone());
        }
        if self.opening.is_empty() {
            let Network { credentials, peers, replica, .. } = network.clone();
            let (id, address) = to;
            // The peer's address may have changed since this client was created.
            let address = replica.address_of(id).unwrap_or_else(|| address.to_owned());
            self.opening.spawn(machine::task(async move {
                connect(credentials, &peers, &replica, id, &address).await
            }));
        }
        let opened = self.opening.join_next().await.expect("one was spawned");
        let link = opened.map_err(|error| error.to_string()).flatten()?;
        Ok(self.link.insert(link).clone())
    }
}

/// Connects to a peer and exchanges greetings. On success, each node has verified the other's
/// identity and that the other has lost no acknowledged data.
async fn connect(
    own: Credentials,
    peers: &Arc<Peers>,
    replica: &Replica,
    node: u64,
    address: &str,
) -> Result<Link, String> {
    let link = Link::open(address, own, Service::Raft, CONNECT_DEADLINE).await;
    let link = link.map_err(|error| error.to_string())?;
    let response = link.call(&PeerAsk::Greet(peers.standing()), GREET_DEADLINE).await;
    let response = response.map_err(|error| error.to_string())?;
    let greeted = if let PeerTold::GreetedAbsent(other, entry) = response {
        if replica.was_member_before(peers.node(), entry) {
            peers.leave();
            return Err("this node was removed".to_owned());
        }
        // The peer has not yet learned that this node joined.
        Ok(other)
    } else {
        let PeerTold::Greeted(greeted) = response else {
            return Err(unexpected(&response).to_string());
        };
        greeted
    };
    let other = greeted.map_err(|past| {
        peers.recall(&past);
        "the peer's record of this node does not match this data directory".to_owned()
    })?;
    if other.node != node {
        return Err(format!("reached node {} instead of node {node}", other.node));
    }
    match peers.hear(other).await {
        Ok(()) => Ok(link),
        Err(past) => {
            // The peer stops when it receives this. If the message is lost, the next connection
            // resends it.
            drop(link.ask(&PeerAsk::Forgot(past)).await);
            Err("the peer has lost data that it had acknowledged".to_owned())
        }
    }
}

/// Periodically reports this node's durable log index to the other voters, until the node is
/// dropped.
pub(crate) async fn remind_others(node: Weak<Inner>) {
    loop {
        tokio::time::sleep(REMIND_EVERY).await;
        let Some(inner) = node.upgrade() else { return };
        for (voter, address) in inner.voters_to_follow() {
            let Inner { credentials, peers, replica, .. } = &*inner;
            if let Err(reason) = connect(*credentials, peers, replica, voter, &address).await {
                tracing::debug!(
                    voter,
                    reason,
                    "could not report this node's durable index to a voter"
                );
            }
        }
    }
}

/// Whether to keep a connection. Checked before each use rather than on a missed response, because
/// openraft may cancel the call long before that.
fn is_usable(link: &Link) -> bool {
    !link.is_broken() && !link.is_silent(SILENCE_MAX)
}
