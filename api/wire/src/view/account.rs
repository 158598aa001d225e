//! Wire types for users and sessions.

use quorate_model::{Grant, LoginSession, Name, Namespace, Role, SessionId, User, WorkflowPattern};
use serde::{Deserialize, Serialize};

use crate::request::Password;
use crate::time::Time;

/// A local user. The password hash is not included.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct UserView {
    /// Unique name of the user.
    pub name: Name,
    /// Role of the user.
    pub role: Role,
    /// Whether the user has no role in the namespace `default`. If so, `role` has no meaning.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_role: bool,
    /// Workflows that the user may change. Absent means all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub workflows: Vec<WorkflowPattern>,
    /// Workflows that the user may read. Absent means all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub readable: Vec<WorkflowPattern>,
    /// Groups of the user.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<String>,
    /// When the user last signed in. Absent if never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signed_in_at: Option<Time>,
    /// When the user was created.
    pub created_at: Time,
}

impl UserView {
    /// Builds the view from the stored state.
    pub fn of(name: &Name, user: &User) -> Self {
        let Grant { role, workflows, groups, .. } = user.grant.clone();
        let readable = read_limit(&user.grant);
        let (signed_in_at, created_at) = (user.signed_in_at.map(Time), Time(user.created.at));
        Self {
            name: name.clone(),
            role,
            no_role: user.grant.default_role().is_none(),
            workflows,
            readable,
            groups,
            signed_in_at,
            created_at,
        }
    }
}

/// A sign-in session. Its token is not included.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SessionView {
    /// Session ID.
    pub id: String,
    /// The person who signed in: `user:NAME` for a local user, or `oidc:NAME`.
    pub who: String,
    /// Role of the user.
    pub role: Role,
    /// Whether the user has no role in the namespace `default`. If so, `role` has no meaning.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_role: bool,
    /// Workflows that the user may change. Absent means all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub workflows: Vec<WorkflowPattern>,
    /// Workflows that the user may read. Absent means all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub readable: Vec<WorkflowPattern>,
    /// Groups of the user.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<String>,
    /// IP address from which the user signed in. Empty if unknown.
    pub from: String,
    /// When the user signed in.
    pub created_at: Time,
    /// When the session expires.
    pub expires_at: Time,
}

impl SessionView {
    /// Builds the view from the stored state.
    pub fn of(session: &LoginSession) -> Self {
        let Grant { role, workflows, groups, .. } = session.grant.clone();
        let readable = read_limit(&session.grant);
        Self {
            id: SessionId::of(session.digest).to_string(),
            who: session.identity.to_string(),
            role,
            no_role: session.grant.default_role().is_none(),
            workflows,
            readable,
            groups,
            from: session.from.clone(),
            created_at: Time(session.created.at),
            expires_at: Time(session.expires_at),
        }
    }
}

/// Returns the patterns that limit a person's reading. A group mapping may give the pattern for all
/// of `default`, which limits only calls, and which older releases cannot decode.
#[doc(hidden)]
pub fn read_limit(grant: &Grant) -> Vec<WorkflowPattern> {
    let reads_all = grant.readable.contains(&WorkflowPattern::all(&Namespace::DEFAULT));
    if reads_all || grant.default_role().is_none() { Vec::new() } else { grant.readable.clone() }
}

/// A new session, with its token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NewSession {
    /// Session ID.
    pub id: String,
    /// The person who signed in: `user:NAME` for a local user, or `oidc:NAME`.
    pub who: String,
    /// Bearer token of the session. It cannot be retrieved again.
    pub token: Password,
    /// When the session expires.
    pub expires_at: Time,
}

/// The ways to sign in, besides an API token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SignInMethods {
    /// Whether the cluster has local users.
    pub password: bool,
    /// URL that starts a sign-in through the OpenID Connect provider. Absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oidc_url: Option<String>,
}
