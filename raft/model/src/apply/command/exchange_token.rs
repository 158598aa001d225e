//! Sign in a CI job as a token.

use serde::{Deserialize, Serialize};

use crate::state::State;
use crate::types::id::{Name, UnixMs};
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::token::{Token, TokenDigest};
use crate::types::token_terms::SIGN_INS_MAX;

/// Adds a short sign-in to a token, after a node has checked the job's ID token. Revoking the token
/// ends its sign-ins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExchangeToken {
    /// The name of the token.
    pub name: Name,
    /// The digest of the token whose terms were checked. Another may have taken its name since.
    pub checked: TokenDigest,
    /// The digest of the sign-in's value.
    pub digest: TokenDigest,
    /// When the sign-in ends.
    pub expires_at: UnixMs,
}

impl ExchangeToken {
    pub(super) fn apply(self, state: &mut State) -> Result<Reply, Rejection> {
        let (Self { name, checked, digest, expires_at }, now) = (self, state.now());
        let token = state.tokens.get_mut(&name).filter(|token| token.digest == checked);
        let Some(token) = token else { return Err(Rejection::NoSuchToken { token: name }) };
        let sign_ins = &mut token.sign_ins.0;
        sign_ins.retain(|(_, until)| now < *until);
        if sign_ins.len() >= SIGN_INS_MAX {
            sign_ins.remove(0);
        }
        sign_ins.push((digest, expires_at));
        Ok(Reply::Done)
    }
}

impl State {
    /// Returns the token that a CI job has signed in as, and when that sign-in ends.
    #[must_use]
    pub fn token_of_sign_in(&self, digest: TokenDigest) -> Option<(&Name, &Token, UnixMs)> {
        self.tokens.iter().find_map(|(name, token)| {
            let (_, until) = token.sign_ins.iter().find(|(known, _)| *known == digest)?;
            Some((name, token, *until))
        })
    }
}
