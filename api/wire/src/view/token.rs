//! Wire types for tokens and callers.

use quorate_model::{Name, Role, Token, UnixMs, WorkflowPattern};
use serde::{Deserialize, Serialize};

use crate::time::Time;

/// An API token. Its secret value is not included.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TokenView {
    /// Unique name of the token.
    pub name: Name,
    /// Role that the token grants.
    pub role: Role,
    /// Workflows that the token may change. Absent means all that it may read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub workflows: Vec<WorkflowPattern>,
    /// Workflows that the token may read, in addition to `workflows`. Absent means all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub readable: Vec<WorkflowPattern>,
    /// When the token expires. Absent if it never expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Time>,
    /// Whether the token has expired.
    pub expired: bool,
    /// When the token was last used, accurate to one hour.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub used_at: Option<Time>,
    /// When the token was created.
    pub created_at: Time,
    /// Log index at which the token was created.
    pub index: u64,
}

impl TokenView {
    /// Builds the view from the stored state.
    pub fn of(name: &Name, token: &Token, now: UnixMs) -> Self {
        let Token { role, workflows, expires_at, created, used_at, readable, .. } = token;
        Self {
            name: name.clone(),
            role: *role,
            workflows: workflows.clone(),
            readable: readable.0.clone(),
            expires_at: expires_at.map(Time),
            expired: token.has_expired(now),
            used_at: used_at.map(Time),
            created_at: Time(created.at),
            index: created.index.0,
        }
    }
}

/// A newly created token, with its secret value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NewToken {
    /// Unique name of the token.
    pub name: Name,
    /// Role that the token grants.
    pub role: Role,
    /// Secret value of the token. It cannot be retrieved again.
    pub token: String,
    /// When the token expires. Absent if it never expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Time>,
}

/// The identity and permissions of the caller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CallerView {
    /// Name of the caller's token, or `user:NAME` or `oidc:NAME`. Empty if authentication is off.
    pub name: String,
    /// Role of the caller.
    pub role: Role,
    /// Workflows that the caller may change. Absent means all that it may read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub workflows: Vec<WorkflowPattern>,
    /// Workflows that the caller may read, in addition to `workflows`. Absent means all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub readable: Vec<WorkflowPattern>,
    /// Groups of the signed-in user.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<String>,
    /// ID of the caller's session. Absent for an API token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<String>,
}
