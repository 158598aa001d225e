//! Change a user's password.

use serde::{Deserialize, Serialize};

use crate::state::State;
use crate::types::account::{AccountError, PasswordHash, Salt};
use crate::types::id::Name;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;

/// Replaces a user's password and ends the user's sessions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetPassword {
    /// Must exist.
    pub name: Name,
    /// The hash of the new password.
    pub password: PasswordHash,
    /// The salt of the password that the caller proved to know. It must still be current, so that
    /// a request with the old password cannot undo an admin's reset.
    pub replaces: Option<Salt>,
}

impl SetPassword {
    pub(super) fn apply(self, state: &mut State) -> Result<Reply, Rejection> {
        let Self { name, password, replaces } = self;
        let accounts = &mut state.accounts.0;
        let user = accounts.user_mut(&name)?;
        if replaces.is_some_and(|salt| salt != user.password.salt) {
            return Err(AccountError::PasswordChanged.into());
        }
        user.password = password;
        accounts.sign_out(name);
        Ok(Reply::Done)
    }
}
