//! The connection to a peer, and how the two make sure who the other is.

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

/// How long a peer may take to write down who this node is: a second or two on a slow disk.
const GREET_DEADLINE: Duration = Duration::from_secs(2);

/// Between two times that the others hear up to where this node's log is durable.
const REMIND_EVERY: Duration = Duration::from_secs(60);

/// How long a connection may bring no answer before it is given up for a new one.
const SILENCE_MAX: Duration = Duration::from_secs(1);

/// The connection to a peer; opened when needed, and again when it is of no use any more.
#[derive(Debug)]
pub(super) struct Line {
    link: Option<Link>,
    /// The next one, if any. To open it takes some round trips, and the library waits for a heartbeat
    /// no longer than until the next: so this goes on when nobody waits for it, or nodes that are ten
    /// milliseconds apart would never be connected.
    opening: JoinSet<Result<Link, String>>,
    /// How old a link may be.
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
        // What nobody waited for: a failure of that time says nothing any more.
        while let Some(opened) = self.opening.try_join_next() {
            self.link = opened.ok().and_then(Result::ok).or_else(|| self.link.take());
        }
        let link = self.link.take_if(|link| !is_of_use(link) || link.age() > self.age_max);
        drop(link);
        if let Some(link) = &self.link {
            return Ok(link.clone());
        }
        if self.opening.is_empty() {
            let Network { credentials, peers, replica, .. } = network.clone();
            let (id, address) = to;
            // It may have moved since this client was made.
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

/// Connects to a node of the group. Afterwards each of the two knows that the other is who it
/// was, with all that it had.
async fn connect(
    own: Credentials,
    peers: &Arc<Peers>,
    replica: &Replica,
    node: u64,
    address: &str,
) -> Result<Link, String> {
    let link = Link::open(address, own, Service::Raft, CONNECT_DEADLINE).await;
    let link = link.map_err(|error| error.to_string())?;
    let told = link.call(&PeerAsk::Greet(peers.standing()), GREET_DEADLINE).await;
    let told = told.map_err(|error| error.to_string())?;
    let greeted = if let PeerTold::GreetedAbsent(other, entry) = told {
        if replica.was_member_before(peers.node(), entry) {
            peers.leave();
            return Err("this node was removed".to_owned());
        }
        // The other has yet to hear that it was let in.
        Ok(other)
    } else {
        let PeerTold::Greeted(greeted) = told else { return Err(unexpected(&told).to_string()) };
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
            // It stops when it hears this; if it does not hear it, it is told again.
            drop(link.ask(&PeerAsk::Forgot(past)).await);
            Err("the peer has lost data that it had acknowledged".to_owned())
        }
    }
}

/// Tells the other voters from time to time up to where the log of this node is durable, as
/// long as the node is there.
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

/// Whether a connection is to be kept. Asked before each use and not when an answer is missed:
/// the library may be tired of waiting long before that.
fn is_of_use(link: &Link) -> bool {
    !link.is_broken() && !link.is_silent(SILENCE_MAX)
}
