//! Claim an operation outside the log, once per idempotency key.

use serde::{Deserialize, Serialize};

use crate::state::State;
use crate::types::audit::AuditAction;
use crate::types::id::DurationMs;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;

/// How long a claim lasts before another node may take over. Longer than a membership change, which
/// is the slowest such operation.
const CLAIM_TIMEOUT: DurationMs = DurationMs(30_000);

/// Claims and audits an operation that happens outside the log. The node that received the request
/// proposes it under the request's idempotency key, so only one node performs the operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BeginExternalOp {
    /// The action to audit.
    pub gist: AuditAction,
    /// A random number. The node that finds its own number in the reply performs the operation.
    pub claim: u64,
}

impl BeginExternalOp {
    pub(super) fn apply(self, state: &State) -> Result<Reply, Rejection> {
        let Self { gist: _, claim } = self;
        Ok(Reply::DeedBegun { claim, until: state.now().after(CLAIM_TIMEOUT) })
    }
}
