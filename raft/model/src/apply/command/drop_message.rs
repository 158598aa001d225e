//! Give up on a message that cannot be delivered.

use serde::{Deserialize, Serialize};

use super::truncate_reason;
use crate::state::State;
use crate::types::id::{MessageId, Name};
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;

/// Removes a message that the receiver rejected for good, in whole or in part, so that it does not
/// block later messages. The channel keeps the reason, and the other channels get an alert.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DropMessage {
    /// The channel.
    pub channel: Name,
    /// Must be the message in flight.
    pub message: MessageId,
    /// The delivery error. Truncated to [`REASON_BYTES_MAX`](super::REASON_BYTES_MAX).
    pub reason: String,
}

impl DropMessage {
    pub(super) fn apply(self, state: &mut State) -> Result<Reply, Rejection> {
        let Self { channel, message, reason } = self;
        let going = state.outboxes.get(&channel).and_then(|found| found.going.as_ref());
        if going.is_none_or(|going| going.id != message) {
            return Err(Rejection::NoSuchMessage { channel, message });
        }

        state.drop_message(&channel, truncate_reason(reason));
        Ok(Reply::Done)
    }
}
