//! Create a local user.

use serde::{Deserialize, Serialize};

use crate::state::State;
use crate::types::account::{AccountError, Grant, PasswordHash, USERS_MAX, User};
use crate::types::id::Name;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;

/// Creates a local user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateUser {
    /// Must be new.
    pub name: Name,
    /// The hash of the password. The password itself never enters the log.
    pub password: PasswordHash,
    /// The user's permissions.
    pub grant: Grant,
}

impl CreateUser {
    pub(super) fn apply(self, state: &mut State) -> Result<Reply, Rejection> {
        let Self { name, password, grant } = self;
        grant.check()?;
        let created = state.stamp();
        let users = &mut state.accounts.0.users;
        if users.contains_key(&name) {
            return Err(AccountError::UserExists(name).into());
        }
        if users.len() >= USERS_MAX {
            return Err(AccountError::TooManyUsers.into());
        }
        users.insert(name, User { password, grant, created, signed_in_at: None });
        Ok(Reply::Done)
    }
}
