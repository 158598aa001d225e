//! Record the result of an operation outside the log.

use serde::{Deserialize, Serialize};

use super::{Rejection, Reply};
use crate::state::State;

/// Records the result of a claimed operation, for requests that repeat its idempotency key.
/// Proposed by the node that performed it.
///
/// Does nothing if another node has claimed the operation since. That node's result counts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndDeed {
    /// The idempotency key of the request.
    pub key: String,
    /// The claim from [`BeginDeed`](super::BeginDeed).
    pub claim: u64,
    /// The reply for repeated requests; `None` allows an immediate retry.
    pub answer: Option<Result<Reply, Rejection>>,
}

impl EndDeed {
    pub(super) fn apply(self, state: &mut State) -> Result<Reply, Rejection> {
        let Self { key, claim, answer } = self;
        let now = state.now();
        let answer = answer.unwrap_or(Ok(Reply::DeedBegun { claim, until: now }));
        state.keys.settle(now, key, claim, answer);
        Ok(Reply::Done)
    }
}
