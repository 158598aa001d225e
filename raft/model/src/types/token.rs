//! API tokens and roles. The log stores only the digests of tokens.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use sha2::{Digest as _, Sha256};

use crate::format::Since;
use crate::types::id::{
    NAMESPACE_SEPARATOR, Name, NameError, NameParser, UnixMs, deserialize_names, serialize_names,
    split_namespace,
};
use crate::types::namespace::{DEFAULT_NAME, Namespace};
use crate::types::task::LogStamp;

/// Maximum number of unexpired tokens per namespace. Every node keeps them in memory and scans them
/// on each request, which takes a few microseconds at this size.
pub const TOKENS_MAX: usize = 1_000;

/// Maximum number of workflow patterns per token. To cover more workflows, use a name prefix.
pub const PATTERNS_MAX: usize = 64;

/// The permissions of a token. Each role includes the permissions of the roles before it.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub enum Role {
    /// Read everything except tokens and the audit trail.
    #[default]
    Viewer,
    /// Start, stop and control runs of existing workflows, and drain workers.
    Operator,
    /// Manage workflows, variables and secrets. This allows running any code on the workers.
    Author,
    /// Manage tokens and the cluster.
    Admin,
}

impl Role {
    /// All roles, from least to most privileged.
    pub const ALL: [Self; 4] = [Self::Viewer, Self::Operator, Self::Author, Self::Admin];

    /// Returns the role's name.
    #[must_use]
    pub fn text(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Operator => "operator",
            Self::Author => "author",
            Self::Admin => "admin",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text())
    }
}

impl FromStr for Role {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|role| role.text() == text);
        found.ok_or_else(|| {
            format!("unknown role {text:?}; use one of: {}", Self::ALL.map(Self::text).join(", "))
        })
    }
}

/// The SHA-256 digest of a token. Tokens are long and random, so the digest does not reveal them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TokenDigest(pub [u8; 32]);

impl TokenDigest {
    /// Computes the digest of a token string.
    #[must_use]
    pub fn of(text: &str) -> Self {
        Self(Sha256::digest(text).into())
    }
}

/// A workflow name, or a name prefix such as `sales-*`. It matches in one namespace only:
/// `default`, unless it names another, as in `sales::etl-*` or `sales::*`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WorkflowPattern(Box<str>);

impl WorkflowPattern {
    fn parse_with(text: &str, parse: NameParser) -> Result<Self, NameError> {
        match split_namespace(text) {
            (Some(namespace), "*") => parse(namespace)?,
            _ => Name::parse_full_with(text.strip_suffix('*').unwrap_or(text), parse)?,
        };
        Ok(Self(text.into()))
    }

    /// Returns the pattern that matches every workflow of a namespace.
    #[must_use]
    pub fn all(namespace: &Namespace) -> Self {
        Self(format!("{namespace}{NAMESPACE_SEPARATOR}*").into())
    }

    /// Returns a pattern that never matches, because no namespace may have this name.
    pub(crate) fn nothing() -> Self {
        Self("user::*".into())
    }

    /// Returns the stored form of a pattern that was written in `namespace`.
    #[must_use]
    pub fn within(&self, namespace: &Namespace) -> Self {
        if self.local() == "*" {
            self.clone()
        } else {
            Self(namespace.resolve_text(&self.0).into())
        }
    }

    /// Returns the namespace in which the pattern matches.
    #[must_use]
    pub fn namespace_str(&self) -> &str {
        split_namespace(&self.0).0.unwrap_or(DEFAULT_NAME)
    }

    fn local(&self) -> &str {
        split_namespace(&self.0).1
    }

    fn matches_local(&self, text: &str) -> bool {
        match self.local().strip_suffix('*') {
            Some(beginning) => text.starts_with(beginning),
            None => text == self.local(),
        }
    }

    /// Whether the pattern matches `workflow`.
    #[must_use]
    pub fn covers(&self, workflow: &Name) -> bool {
        self.namespace_str() == workflow.namespace_str() && self.matches_local(workflow.local_str())
    }

    /// Whether some workflow name matches both patterns.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        self.namespace_str() == other.namespace_str()
            && (self.matches_local(other.local()) || other.matches_local(self.local()))
    }
}

impl TryFrom<String> for WorkflowPattern {
    type Error = NameError;
    fn try_from(text: String) -> Result<Self, Self::Error> {
        Self::parse_with(&text, Name::from_str)
    }
}

impl Serialize for WorkflowPattern {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serialize_names(&self.0, serializer)
    }
}

impl<'de> Deserialize<'de> for WorkflowPattern {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserialize_names(deserializer, Self::parse_with)
    }
}

impl FromStr for WorkflowPattern {
    type Err = NameError;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.to_owned().try_into()
    }
}

impl From<WorkflowPattern> for String {
    fn from(pattern: WorkflowPattern) -> Self {
        pattern.0.into()
    }
}

impl fmt::Display for WorkflowPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// An API token, stored by its digest.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Token {
    /// The digest of the token string.
    pub digest: TokenDigest,
    /// The token's permissions.
    pub role: Role,
    /// The workflows that the token may change, including their runs and schedules. Empty means
    /// all that it may read.
    pub workflows: Vec<WorkflowPattern>,
    /// When the token expires.
    pub expires_at: Option<UnixMs>,
    /// When the token was created.
    pub created: LogStamp,
    /// When the token was last used, accurate to an hour.
    pub used_at: Option<UnixMs>,
    /// If not empty, the token may read only these workflows and those in `workflows`.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub readable: Since<2, Vec<WorkflowPattern>>,
    /// The namespaces in which the role holds. Empty means `default`, or the cluster for an admin.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub namespaces: Since<3, BTreeSet<Namespace>>,
    /// Whether the token is a viewer of every namespace, also of future ones.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub views_all: Since<4, bool>,
    /// The creator of the token.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub creator: Since<4, TokenCreator>,
    /// How the token may be used.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub terms: Since<5, crate::types::token_terms::TokenTerms>,
    /// The sign-ins of CI jobs, oldest first, each with its end.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub sign_ins: Since<5, Vec<(TokenDigest, UnixMs)>>,
}

/// The origin of a token. A field is empty if it is unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TokenCreator {
    /// The person or the token that asked for it, as the audit trail names them.
    pub who: String,
    /// The person who created it, directly or through other tokens.
    pub person: String,
}

impl Token {
    /// Whether the token counts toward the limit of a namespace.
    pub(crate) fn is_in(&self, namespace: &Namespace) -> bool {
        self.namespaces.contains(namespace)
            || (self.namespaces.is_empty() && namespace.is_default())
    }

    /// Whether the token has expired.
    #[must_use]
    pub fn has_expired(&self, now: UnixMs) -> bool {
        self.expires_at.is_some_and(|at| at <= now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_overlap_if_a_name_matches_both() {
        for (one, other, expected) in [
            ("a", "a", true),
            ("a*", "a", true),
            ("a*", "ab*", true),
            ("a", "ab", false),
            ("a", "ab*", false),
            ("ab*", "ac*", false),
        ] {
            let [one, other] = [one, other].map(|text| text.parse::<WorkflowPattern>().unwrap());
            assert_eq!(
                [one.overlaps(&other), other.overlaps(&one)],
                [expected; 2],
                "{one} {other}"
            );
        }
    }

    #[test]
    fn pattern_matches_a_name_or_a_prefix() {
        let covers = |pattern: &str, workflow: &str| {
            pattern.parse::<WorkflowPattern>().unwrap().covers(&workflow.parse().unwrap())
        };
        assert!(covers("sales", "sales") && !covers("sales", "sales-eu"));
        assert!(covers("sales-*", "sales-eu") && !covers("sales-*", "sales"));
        for bad in ["", "*", "a*b", "a**", "-a"] {
            assert!(bad.parse::<WorkflowPattern>().is_err(), "{bad:?}");
        }
    }
}
