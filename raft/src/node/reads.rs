//! Linearizable reads with Raft's `ReadIndex` protocol.
//!
//! Readers that arrive during a confirmation round share the next round, so a thousand readers
//! cost as many messages as one. They cannot use the round in progress, because it may have been
//! confirmed before a write that they must see.

use std::sync::Arc;
use std::time::Duration;

use openraft::ReadPolicy;
use openraft::raft::linearizable_read::LinearizerOption;
use quorate_model::LogIndex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use crate::error::ProposeError;
use crate::node::election::Contact;
use crate::platform;
use crate::replica::Raft;
use crate::transport::delays::Delays;

/// The most readers that can wait for a round.
const READERS_MAX: usize = 10_000;

/// The read index that a round confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReadPoint {
    /// Everything committed before the round is at or below this index.
    pub(crate) index: LogIndex,
    /// The term in which this node led throughout the round.
    pub(crate) term: u64,
}

type Outcome = Result<ReadPoint, ProposeError>;

/// The queue of waiting readers.
#[derive(Debug)]
pub(crate) struct Reads {
    readers: mpsc::Sender<oneshot::Sender<Outcome>>,
}

impl Reads {
    /// Starts the task that runs the rounds. It ends when the queue is dropped.
    pub(crate) fn start(raft: Raft, contact: Arc<Contact>, delays: Arc<Delays>) -> Self {
        let (readers, waiting) = mpsc::channel(READERS_MAX);
        platform::spawn(run_rounds(raft, contact, delays, waiting));
        Self { readers }
    }

    /// Waits until `until` for a round that begins now or later.
    pub(crate) async fn point(&self, until: Instant) -> Outcome {
        let (sender, receiver) = oneshot::channel();
        self.readers.try_send(sender).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => ProposeError::Overloaded,
            mpsc::error::TrySendError::Closed(_) => ProposeError::Stopping,
        })?;
        match tokio::time::timeout_at(until, receiver).await {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(_)) => Err(ProposeError::Stopping),
            Err(_) => Err(ProposeError::NoLeader { leader: None }),
        }
    }
}

async fn run_rounds(
    raft: Raft,
    contact: Arc<Contact>,
    delays: Arc<Delays>,
    mut waiting: mpsc::Receiver<oneshot::Sender<Outcome>>,
) {
    let mut readers = Vec::new();
    while waiting.recv_many(&mut readers, READERS_MAX).await > 0 {
        let outcome = if contact.is_quiet() {
            Err(ProposeError::NoLeader { leader: None })
        } else {
            round(&raft, delays.for_heartbeat(delays.silence_max())).await
        };
        for reader in readers.drain(..) {
            // The reader may have given up.
            let _ = reader.send(outcome.clone());
        }
    }
}

/// Confirms with a quorum that this node is the leader.
async fn round(raft: &Raft, deadline: Duration) -> Outcome {
    let no_leader = |leader| ProposeError::NoLeader { leader };
    let option = LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(deadline);
    match tokio::time::timeout(deadline, raft.get_read_linearizer(option)).await {
        Ok(Ok(confirmed)) => {
            let point = confirmed.read_log_id();
            let point = point.log_id();
            Ok(ReadPoint { index: LogIndex(point.index), term: point.leader_id.term })
        }
        Ok(Err(error)) => {
            let elsewhere = error.forward_to_leader().and_then(|to| to.leader_node.clone());
            Err(no_leader(elsewhere.map(|node| node.address)))
        }
        Err(_) => Err(no_leader(None)),
    }
}
