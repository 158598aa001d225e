//! Create a token.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::format::Since;
use crate::state::State;
use crate::types::id::{Name, UnixMs};
use crate::types::namespace::Namespace;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::token::{
    PATTERNS_MAX, Role, TOKENS_MAX, Token, TokenCreator, TokenDigest, WorkflowPattern,
};

/// Creates an API token and removes expired ones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateToken {
    /// The name shown in lists and audit records. Must be new.
    pub name: Name,
    /// The digest of the token string. The string itself never enters the log.
    pub digest: TokenDigest,
    /// The token's permissions.
    pub role: Role,
    /// As in [`Token::workflows`]; at most [`PATTERNS_MAX`]. Empty for an admin.
    pub workflows: Vec<WorkflowPattern>,
    /// When the token expires, by the clock of the node that received the request.
    pub expires_at: Option<UnixMs>,
    /// As in [`Token::readable`]; at most [`PATTERNS_MAX`]. Empty for an admin.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub readable: Since<2, Vec<WorkflowPattern>>,
    /// As in [`Token::namespaces`]. They must exist.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub namespaces: Since<3, BTreeSet<Namespace>>,
    /// As in [`Token::views_all`].
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub views_all: Since<4, bool>,
    /// As in [`Token::creator`].
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub creator: Since<4, TokenCreator>,
    /// As in [`Token::terms`].
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub terms: Since<5, crate::types::token_terms::TokenTerms>,
}

impl CreateToken {
    pub(super) fn apply(self, state: &mut State) -> Result<Reply, Rejection> {
        let Self { name, digest, role, workflows, expires_at, readable, namespaces, .. } = self;
        let (views_all, creator, terms) = (self.views_all, self.creator, self.terms);
        state.check_namespaces(&*namespaces)?;
        let patterns = workflows.len().max(readable.len());
        if patterns > PATTERNS_MAX || (role == Role::Admin && patterns > 0) {
            return Err(Rejection::BadScope { token: name });
        }
        let (now, created) = (state.now(), state.stamp());
        let live = || state.tokens.iter().filter(|(_, token)| !token.has_expired(now));
        if live().any(|(known, token)| *known == name || token.digest == digest) {
            return Err(Rejection::TokenExists { token: name });
        }
        let is_full = |namespace: &Namespace| {
            live().filter(|(_, token)| token.is_in(namespace)).count() >= TOKENS_MAX
        };
        if namespaces.iter().any(is_full) || (namespaces.is_empty() && is_full(&Namespace::DEFAULT))
        {
            return Err(Rejection::TooManyTokens);
        }

        state.tokens.retain(|_, token| !token.has_expired(now));
        let token = Token {
            digest,
            role,
            workflows,
            expires_at,
            created,
            used_at: None,
            readable,
            namespaces,
            views_all,
            creator,
            terms,
            sign_ins: Since::default(),
        };
        state.tokens.insert(name, token);
        Ok(Reply::Done)
    }
}
