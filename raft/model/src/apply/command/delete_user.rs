//! Delete a local user.

use serde::{Deserialize, Serialize};

use crate::state::State;
use crate::types::account::{AccountError, Identity};
use crate::types::id::Name;
use crate::types::namespace_record::Member;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;

/// Deletes a local user and ends the user's sessions and memberships.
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
        let member = Member::from(&Identity::Local(name.clone()));
        accounts.sign_out(name);
        for record in state.namespaces.0.values_mut() {
            record.members.remove(&member);
        }
        Ok(Reply::Done)
    }
}
