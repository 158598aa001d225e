//! Delivers pending alerts to their channels and records the results in the log.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_model::command::RecordDelivery;
use quorate_model::{Command, MessageId, Name, NotificationBatch};
use quorate_raft::{Node, platform};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::{DEADLINE, RETRY_AFTER};
use crate::server::notifier::{Batch, Destination, Notifier};

/// A message and its destination.
#[derive(Clone, Debug)]
struct Delivery {
    channel: Name,
    to: Destination,
    message: NotificationBatch,
}

/// Sends all outgoing messages until the term ends.
///
/// Each message has its own task, so an unresponsive channel blocks no other. If this leader dies
/// after a delivery but before recording it, the next leader resends the message with the same
/// idempotency key.
pub(super) async fn run(node: Node, notifier: Arc<Notifier>, term: u64, stop: CancellationToken) {
    let mut applied = node.applied();
    let (mut in_flight, mut deliveries) = (BTreeSet::new(), JoinSet::new());
    loop {
        applied.borrow_and_update();
        for delivery in due(&node, &in_flight) {
            in_flight.insert(delivery.message.id);
            deliveries.spawn(platform::task(send(
                node.clone(),
                Arc::clone(&notifier),
                term,
                delivery,
            )));
        }
        tokio::select! {
            () = stop.cancelled() => return,
            // A task that panicked has logged the panic. Its message is left to the next leader.
            Some(done) = deliveries.join_next() => if let Ok(message) = done {
                in_flight.remove(&message);
            },
            changed = applied.changed() => if changed.is_err() { return },
        }
    }
}

fn due(node: &Node, in_flight: &BTreeSet<MessageId>) -> Vec<Delivery> {
    node.with_state(|state| {
        let due = state.outgoing().filter(|(_, message)| !in_flight.contains(&message.id));
        let delivery = |(channel, message): (&Name, &NotificationBatch)| {
            let to = Destination::find(state, channel)?;
            Some(Delivery { channel: channel.clone(), to, message: message.clone() })
        };
        due.filter_map(delivery).collect()
    })
}

/// Sends a message, then retries recording the result until it is committed or the term ends.
async fn send(node: Node, notifier: Arc<Notifier>, term: u64, delivery: Delivery) -> MessageId {
    let Delivery { channel, to, message: NotificationBatch { id, notices, count, .. } } = delivery;
    let key = notifier.key(id);
    let failure = notifier.deliver(&to, Batch { key: &key, notices: &notices, count }).await.err();
    loop {
        let (channel, failure) = (channel.clone(), failure.clone());
        let record = RecordDelivery { channel, message: id, failure };
        let request = Command::RecordDelivery(record).into();
        match node.propose_as(term, &[request], DEADLINE).await {
            Ok(_) => return id,
            Err(error) => debug!(%error, "could not record an alert delivery"),
        }
        tokio::time::sleep(RETRY_AFTER).await;
    }
}
