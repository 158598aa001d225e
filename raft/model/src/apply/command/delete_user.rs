//! Delete a local user.

use serde::{Deserialize, Serialize};

use crate::state::State;
use crate::types::account::AccountError;
use crate::types::id::Name;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;

/// Deletes a local user and ends the user's sessions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteUser {
    /// Must exist.
    pub name: Name,
}

impl DeleteUser {
    pub(super) fn apply(self, state: &mut State) -> Result<Reply, Rejection> {
        let Self { name } = self;
        let accounts = &mut state.accounts.0;
        if accounts.users.remove(&name).is_none() {
            return Err(AccountError::NoSuchUser(name).into());
        }
        accounts.sign_out(name);
        Ok(Reply::Done)
    }
}
