//! Start a sign-in session.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::state::State;
use crate::state::account::Accounts;
use crate::types::account::{
    AccountError, Grant, Identity, LoginSession, SESSIONS_MAX, SESSIONS_PER_USER_MAX, Salt,
    SessionId, is_valid_claim,
};
use crate::types::id::{Name, UnixMs};
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::token::TokenDigest;

/// Creates a session and removes expired ones. At a limit, the oldest session ends, so that nobody
/// is locked out.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateSession {
    /// The digest of the session's token. The token itself never enters the log.
    pub digest: TokenDigest,
    /// The person, as verified by the node that received the request.
    pub login: VerifiedLogin,
    /// The client's address.
    pub from: String,
    /// When the session expires, by the clock of that node.
    pub expires_at: UnixMs,
}

/// The result of a successful authentication.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VerifiedLogin {
    /// A local user gave the right password.
    Password {
        /// The user.
        name: Name,
        /// The salt of the verified password, which must still be current.
        salt: Salt,
    },
    /// The OpenID Connect provider issued a valid ID token.
    Oidc {
        /// The user's name at the provider.
        name: String,
        /// The permissions that the user's groups map to.
        grant: Grant,
    },
    /// The LDAP directory accepted the password.
    Ldap {
        /// The user's name in the directory.
        #[serde(serialize_with = "crate::format::since::<3, _, _>")]
        name: String,
        /// The permissions that the user's groups map to.
        grant: Grant,
    },
}

impl VerifiedLogin {
    /// Returns the person who signed in.
    #[must_use]
    pub fn identity(&self) -> Identity {
        match self {
            Self::Password { name, .. } => Identity::Local(name.clone()),
            Self::Oidc { name, .. } => Identity::Oidc(name.clone()),
            Self::Ldap { name, .. } => Identity::Ldap(name.clone()),
        }
    }
}

impl CreateSession {
    pub(super) fn apply(self, state: &mut State) -> Result<Reply, Rejection> {
        let Self { digest, login, from, expires_at } = self;
        let (id, identity, created) = (SessionId::of(digest), login.identity(), state.stamp());
        let accounts = &mut state.accounts.0;
        if accounts.sessions.contains_key(&id) {
            return Err(AccountError::SessionExists(id).into());
        }
        let grant = match login {
            VerifiedLogin::Password { name, salt } => {
                let user = accounts.users.get_mut(&name).filter(|user| user.password.salt == salt);
                let user = user.ok_or(AccountError::PasswordChanged)?;
                user.signed_in_at = Some(created.at);
                user.grant.clone()
            }
            VerifiedLogin::Oidc { name, .. } | VerifiedLogin::Ldap { name, .. }
                if !is_valid_claim(&name) =>
            {
                return Err(AccountError::BadName.into());
            }
            VerifiedLogin::Oidc { grant, .. } | VerifiedLogin::Ldap { grant, .. } => {
                grant.check().map(|()| grant)?
            }
        };

        accounts.sessions.retain(|_, session| !session.has_expired(created.at));
        make_room(accounts, SESSIONS_PER_USER_MAX, |session| session.identity == identity);
        make_room(accounts, SESSIONS_MAX, |_| true);
        let session = LoginSession { digest, identity, grant, from, created, expires_at };
        accounts.sessions.insert(id, Arc::new(session));
        Ok(Reply::Done)
    }
}

/// Ends the oldest of the matching sessions if there are `limit` of them.
fn make_room(accounts: &mut Accounts, limit: usize, matches: impl Fn(&LoginSession) -> bool) {
    let matching = || accounts.sessions.iter().filter(|(_, session)| matches(session));
    if matching().count() < limit {
        return;
    }
    let oldest = matching().min_by_key(|(_, session)| session.created.index).map(|(&id, _)| id);
    if let Some(id) = oldest {
        accounts.sessions.remove(&id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::id::LogIndex;

    #[test]
    fn full_cluster_ends_its_oldest_session() {
        let create = |number: usize| CreateSession {
            digest: TokenDigest::of(&number.to_string()),
            login: VerifiedLogin::Oidc { name: number.to_string(), grant: Grant::default() },
            from: String::new(),
            expires_at: UnixMs(1),
        };
        let mut state = State::default();
        for number in 0..SESSIONS_MAX {
            state.advance(LogIndex(number as u64), UnixMs(0));
            let CreateSession { digest, login, from, expires_at } = create(number);
            let (identity, grant, created) = (login.identity(), Grant::default(), state.stamp());
            let session = LoginSession { digest, identity, grant, from, created, expires_at };
            state.accounts.0.sessions.insert(SessionId::of(digest), Arc::new(session));
        }
        create(SESSIONS_MAX).apply(&mut state).unwrap();
        let exists = |number| state.login_session(create(number).digest).is_some();
        assert_eq!([0, 1, SESSIONS_MAX].map(exists), [false, true, true]);
    }
}
