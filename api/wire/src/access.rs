//! Finds all the ways in which a person has access, so that they can be revoked together.

use std::collections::BTreeSet;

use serde::Serialize;

use crate::view::{NamespaceView, SessionView, TokenView, UserView};

/// In the order of removal. A session that is still open could create another token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// A sign-in.
    Session,
    /// A role in a namespace.
    Membership,
    /// A local user.
    Account,
    /// A token that the person has created, directly or through other tokens.
    Token,
}

impl Kind {
    /// Returns the words that stand before the name.
    #[must_use]
    pub fn text(self) -> &'static str {
        match self {
            Self::Session => "session",
            Self::Membership => "member of",
            Self::Account => "account",
            Self::Token => "token",
        }
    }
}

/// One way in which a person has access.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Access {
    /// The way.
    pub kind: Kind,
    /// The ID of the session, or the name of the namespace, the user or the token.
    pub name: String,
    /// The person, as the cluster has stored the name.
    pub who: String,
}

/// Whether the `typed` name means the `stored` person. The names of a directory or a provider match
/// in any letter case. Two local users may differ only in case.
#[must_use]
pub fn is_person(typed: &str, stored: &str) -> bool {
    let Some((kind, name)) = stored.split_once(':') else { return false };
    let typed = typed.strip_prefix(kind).and_then(|rest| rest.strip_prefix(':')).unwrap_or(typed);
    match kind {
        "user" => typed == name,
        "ldap" | "oidc" => typed.to_lowercase() == name.to_lowercase(),
        _ => false,
    }
}

/// The lists of the whole cluster, as only a cluster admin sees them.
#[derive(Debug)]
pub struct Directory {
    /// The local users.
    pub users: Vec<UserView>,
    /// All sessions.
    pub sessions: Vec<SessionView>,
    /// All namespaces.
    pub namespaces: Vec<NamespaceView>,
    /// The tokens of all namespaces.
    pub tokens: Vec<TokenView>,
}

impl Directory {
    /// Returns the access of the person with the `typed` name.
    #[must_use]
    pub fn access_of(&self, typed: &str) -> BTreeSet<Access> {
        let users = self
            .users
            .iter()
            .map(|it| (Kind::Account, it.name.to_string(), format!("user:{}", it.name)));
        let sessions =
            self.sessions.iter().map(|it| (Kind::Session, it.id.clone(), it.who.clone()));
        let members = self.namespaces.iter().flat_map(|view| {
            view.members.keys().map(|it| (Kind::Membership, view.name.to_string(), it.to_string()))
        });
        let tokens =
            self.tokens.iter().map(|it| (Kind::Token, it.name.to_string(), it.person.clone()));
        let all = users.chain(sessions).chain(members).chain(tokens);
        let own = all.filter(|(_, _, who)| is_person(typed, who));
        own.map(|(kind, name, who)| Access { kind, name, who }).collect()
    }

    /// Returns the names of the tokens whose creator is not recorded.
    #[must_use]
    pub fn unowned_tokens(&self) -> Vec<&str> {
        self.tokens
            .iter()
            .filter(|it| it.created_by.is_empty())
            .map(|it| it.name.as_str())
            .collect()
    }
}
