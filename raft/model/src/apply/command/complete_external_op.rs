//! Record the result of an operation outside the log.

use serde::{Deserialize, Serialize};

use crate::state::State;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;

/// Records the result of a claimed operation, for requests that repeat its idempotency key.
/// Proposed by the node that performed it.
///
/// Does nothing if another node has claimed the operation since. That node's result counts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompleteExternalOp {
    /// The idempotency key of the request.
    pub key: String,
    /// The claim from [`BeginExternalOp`](super::BeginExternalOp).
    pub claim: u64,
    /// The reply for repeated requests; `None` allows an immediate retry.
    pub answer: Option<Result<Reply, Rejection>>,
}

impl CompleteExternalOp {
    pub(super) fn apply(self, state: &mut State) -> Result<Reply, Rejection> {
        let Self { key, claim, answer } = self;
        let now = state.now();
        let answer = answer.unwrap_or(Ok(Reply::DeedBegun { claim, until: now }));
        state.idempotency.complete_claim(now, key, claim, answer);
        Ok(Reply::Done)
    }
}
