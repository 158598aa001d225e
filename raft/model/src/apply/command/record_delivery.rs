//! Record the result of a message delivery.

use serde::{Deserialize, Serialize};

use super::truncate_reason;
use crate::state::State;
use crate::types::id::{MessageId, Name};
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;

/// Records whether a message was delivered. Proposed by the leader that sent it. Every leader
/// resends the message until a successful delivery is recorded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordDelivery {
    /// The channel.
    pub channel: Name,
    /// Must be the message in flight.
    pub message: MessageId,
    /// The delivery error, or `None` on success. Truncated to
    /// [`REASON_BYTES_MAX`](super::REASON_BYTES_MAX).
    pub failure: Option<String>,
}

impl RecordDelivery {
    pub(super) fn apply(self, state: &mut State) -> Result<Reply, Rejection> {
        let Self { channel, message, failure } = self;
        let going = state.outboxes.get(&channel).and_then(|found| found.going.as_ref());
        if going.is_none_or(|going| going.id != message) {
            return Err(Rejection::NoSuchMessage { channel, message });
        }

        match failure {
            None => state.end_delivery(&channel),
            Some(reason) => state.retry_delivery(&channel, truncate_reason(reason)),
        }
        Ok(Reply::Done)
    }
}
