//! End a sign-in session.

use serde::{Deserialize, Serialize};

use crate::state::State;
use crate::types::account::{AccountError, SessionId};
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;

/// Ends a session immediately.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevokeSession {
    /// Must exist.
    pub session: SessionId,
}

impl RevokeSession {
    pub(super) fn apply(self, state: &mut State) -> Result<Reply, Rejection> {
        match state.accounts.0.sessions.remove(&self.session) {
            Some(_) => Ok(Reply::Done),
            None => Err(AccountError::NoSuchSession(self.session).into()),
        }
    }
}
