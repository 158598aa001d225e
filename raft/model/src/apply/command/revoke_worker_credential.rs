//! Revoke a worker credential.

use serde::{Deserialize, Serialize};

use crate::state::State;
use crate::types::id::Name;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;

/// Revokes a worker credential.
///
/// The leases of its workers do not end here, because their tasks may still be running. The leader
/// stops renewing them, so they expire as usual.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevokeWorkerCredential {
    /// Must exist.
    pub name: Name,
}

impl RevokeWorkerCredential {
    pub(super) fn apply(self, state: &mut State) -> Result<Reply, Rejection> {
        let Self { name } = self;
        match state.worker_credentials.0.remove(&name) {
            Some(_) => Ok(Reply::Done),
            None => Err(Rejection::NoSuchWorkerCredential { credential: name }),
        }
    }
}
