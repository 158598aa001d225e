//! Revoke a token.

use serde::{Deserialize, Serialize};

use crate::state::State;
use crate::types::id::Name;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;

/// Revokes a token immediately and permanently.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevokeToken {
    /// Must exist.
    pub name: Name,
}

impl RevokeToken {
    pub(super) fn apply(self, state: &mut State) -> Result<Reply, Rejection> {
        let Self { name } = self;
        match state.tokens.remove(&name) {
            Some(_) => Ok(Reply::Done),
            None => Err(Rejection::NoSuchToken { token: name }),
        }
    }
}
