//! The leader's courier: has channels take what is to be told, and writes down that they did.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_model::command::RecordDelivery;
use quorate_model::{Command, Message, MessageId, Name};
use quorate_raft::{Node, machine};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::{DEADLINE, RETRY_AFTER};
use crate::server::notifier::{Courier, Destination, Parcel};

/// A message on its way.
#[derive(Clone, Debug)]
struct Errand {
    channel: Name,
    to: Destination,
    message: Message,
}

/// Sends every message that is to go out, until the term ends.
///
/// Each on its own: a channel that does not answer holds up no other. A message that was taken and
/// is not in the log as such, because this leader died in between, is sent again by the next, under
/// the same key.
pub(super) async fn run(node: Node, courier: Arc<Courier>, term: u64, stop: CancellationToken) {
    let mut applied = node.applied();
    let (mut under_way, mut errands) = (BTreeSet::new(), JoinSet::new());
    loop {
        applied.borrow_and_update();
        for errand in due(&node, &under_way) {
            under_way.insert(errand.message.id);
            errands.spawn(machine::task(send(node.clone(), Arc::clone(&courier), term, errand)));
        }
        tokio::select! {
            () = stop.cancelled() => return,
            // One that panicked has said so, and is left to the next leader.
            Some(done) = errands.join_next() => if let Ok(message) = done {
                under_way.remove(&message);
            },
            changed = applied.changed() => if changed.is_err() { return },
        }
    }
}

fn due(node: &Node, under_way: &BTreeSet<MessageId>) -> Vec<Errand> {
    node.with_state(|state| {
        let due = state.outgoing().filter(|(_, message)| !under_way.contains(&message.id));
        let errand = |(channel, message): (&Name, &Message)| {
            let to = Destination::find(state, channel)?;
            Some(Errand { channel: channel.clone(), to, message: message.clone() })
        };
        due.filter_map(errand).collect()
    })
}

/// Sends a message and records what became of it: until that is in the log, or the term is over.
async fn send(node: Node, courier: Arc<Courier>, term: u64, errand: Errand) -> MessageId {
    let Errand { channel, to, message: Message { id, notices, count, .. } } = errand;
    let key = courier.key(id);
    let failure = courier.deliver(&to, Parcel { key: &key, notices: &notices, count }).await.err();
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
