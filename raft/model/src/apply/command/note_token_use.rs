//! Record that a token was used.

use serde::{Deserialize, Serialize};

use crate::state::State;
use crate::types::id::Name;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;

/// Updates a token's last-used time, which helps operators decide whether to revoke it. Proposed at
/// most once an hour by the node that sees the token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NoteTokenUse {
    /// Must exist.
    pub name: Name,
}

impl NoteTokenUse {
    pub(super) fn apply(self, state: &mut State) -> Result<Reply, Rejection> {
        let Self { name } = self;
        let now = state.now();
        match state.tokens.get_mut(&name) {
            Some(token) => {
                token.used_at = Some(now);
                Ok(Reply::Done)
            }
            None => Err(Rejection::NoSuchToken { token: name }),
        }
    }
}
