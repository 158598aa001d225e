//! Queries and invariants for users and sessions.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::state::State;
use crate::types::account::{
    AccountError, Identity, LoginSession, SESSIONS_MAX, SessionId, USERS_MAX, User,
};
use crate::types::id::Name;
use crate::types::token::TokenDigest;

/// The local users and all sign-in sessions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Accounts {
    pub(crate) users: BTreeMap<Name, User>,
    pub(crate) sessions: BTreeMap<SessionId, Arc<LoginSession>>,
}

impl Accounts {
    pub(crate) fn user_mut(&mut self, name: &Name) -> Result<&mut User, AccountError> {
        self.users.get_mut(name).ok_or_else(|| AccountError::NoSuchUser(name.clone()))
    }

    /// Ends every session of a local user.
    pub(crate) fn sign_out(&mut self, name: Name) {
        let identity = Identity::Local(name);
        self.sessions.retain(|_, session| session.identity != identity);
    }
}

impl State {
    /// Returns the number of audit records ever written, including pruned ones.
    #[must_use]
    pub fn audit_count(&self) -> u64 {
        self.audit_count
    }

    /// Returns the local users by name.
    #[must_use]
    pub fn users(&self) -> &BTreeMap<Name, User> {
        &self.accounts.users
    }

    /// Returns the sign-in sessions. Expired sessions stay until the next one is created.
    #[must_use]
    pub fn login_sessions(&self) -> &BTreeMap<SessionId, Arc<LoginSession>> {
        &self.accounts.sessions
    }

    /// Returns the session whose token has this digest, even if it has expired.
    #[must_use]
    pub fn login_session(&self, digest: TokenDigest) -> Option<&Arc<LoginSession>> {
        let found = self.accounts.sessions.get(&SessionId::of(digest));
        found.filter(|session| session.digest == digest)
    }

    /// A local user's session has that user's current permissions.
    pub(super) fn check_accounts(&self) -> Result<(), String> {
        let Accounts { users, sessions } = &*self.accounts;
        if users.len() > USERS_MAX || sessions.len() > SESSIONS_MAX {
            return Err(format!("there are {} users and {} sessions", users.len(), sessions.len()));
        }
        let is_stale = |session: &LoginSession| match &session.identity {
            Identity::Local(name) => users.get(name).is_none_or(|user| user.grant != session.grant),
            Identity::Oidc(_) | Identity::Ldap(_) => false,
        };
        match sessions.iter().find(|(_, session)| is_stale(session)) {
            Some((id, _)) => Err(format!("session {id} does not match its user")),
            None => Ok(()),
        }
    }
}
