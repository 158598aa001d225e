//! Requests that a node forwards to the leader, or sends to one specific peer.
//!
//! Forwarding takes one hop: the receiver responds as leader, or reports that it is not the leader.
//! On the wire, a request is `(timeout in ms, ForwardRequest)`.

use std::time::Duration;

use quorate_model::format::since;
use quorate_model::{LogIndex, Request};
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::codec::{Credentials, Service};
use crate::error::ProposeError;
use crate::history::{Record, RecordId};
use crate::link::{CallError, Link};
use crate::membership::Joined;
use crate::proposals::Committed;
use crate::upgrade::Release;
use crate::wall::Reading;

const CONNECT_DEADLINE: Duration = Duration::from_millis(500);

/// Time reserved for the response to travel back.
const ANSWER_MARGIN: Duration = Duration::from_millis(50);

/// A request to the leader, unless the variant says that any node responds.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum What {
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
}

/// The response to a [`ForwardRequest`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Told {
    Committed(Committed),
    Index(LogIndex),
    Joined(Joined),
    Done,
    /// One page of the history. Empty at the end.
    Records(Vec<Record>),
    /// The digest, if the node still has it.
    Digest(Option<u64>),
    Clock(Reading),
    /// Like [`Records`](Self::Records), but from a node that has lost runs.
    Remains(Vec<Record>),
    /// The id and the release of the responding node.
    #[serde(serialize_with = "since::<2, _, _>")]
    Release((u64, Release)),
}

/// Sends requests over a lazily opened connection, which is reused while the address is the same.
#[derive(Debug, Default)]
pub(crate) struct Forwarder {
    kept: Mutex<Kept>,
}

#[derive(Debug, Default)]
struct Kept {
    link: Option<(String, Link)>,
    failed_at: Option<Instant>,
}

impl Forwarder {
    /// Sends a request to the node at `address`, and waits for the response until `until`.
    pub(crate) async fn ask(
        &self,
        own: Credentials,
        address: &str,
        what: &What,
        until: Instant,
    ) -> Result<Told, ProposeError> {
        let no_leader = || ProposeError::NoLeader { leader: Some(address.to_owned()) };
        let link = self.link_to(own, address, until).await.ok_or_else(no_leader)?;
        let wait = until.saturating_duration_since(Instant::now());
        // The peer times out first, so that a definite "no effect" arrives instead of no response.
        let wait_there = wait.saturating_sub(ANSWER_MARGIN.min(wait / 10));
        let wait_ms = u64::try_from(wait_there.as_millis()).unwrap_or(u64::MAX);
        let told = link.call::<_, Result<Told, ProposeError>>(&(wait_ms, what), wait).await;
        match told {
            Ok(told) => told,
            Err(CallError::NotSent(error)) => {
                tracing::debug!(address, %error, "could not send the request to the leader");
                Err(no_leader())
            }
            Err(CallError::Lost(error)) => {
                tracing::debug!(address, %error, "the leader did not respond");
                self.give_up(&link).await;
                Err(ProposeError::Unknown)
            }
        }
    }

    async fn link_to(&self, own: Credentials, address: &str, until: Instant) -> Option<Link> {
        let asked = Instant::now();
        let mut kept = tokio::time::timeout_at(until, self.kept.lock()).await.ok()?;
        if let Some((to, link)) = &kept.link
            && to == address
            && !link.is_broken()
        {
            return Some(link.clone());
        }
        // A connection attempt failed while this caller waited for the lock: share its result.
        if kept.failed_at.is_some_and(|failed_at| failed_at > asked) {
            return None;
        }
        let left = until.saturating_duration_since(Instant::now());
        let deadline = left.min(CONNECT_DEADLINE);
        match Link::open(address, own, Service::Forward, deadline).await {
            Ok(link) => {
                kept.link = Some((address.to_owned(), link.clone()));
                Some(link)
            }
            Err(error) => {
                kept.failed_at = Some(Instant::now());
                tracing::debug!(address, %error, "could not connect to the leader");
                None
            }
        }
    }

    /// Drops a connection that gave no response. The peer may have died without closing it.
    async fn give_up(&self, silent: &Link) {
        let mut kept = self.kept.lock().await;
        if kept.link.as_ref().is_some_and(|(_, link)| link.is_same(silent)) {
            kept.link = None;
        }
    }
}
