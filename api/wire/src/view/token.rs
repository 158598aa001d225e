//! Wire types for tokens and callers.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::{Name, Namespace, Role, Token, UnixMs, WorkflowPattern};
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
    /// Namespaces in which the token has its role. Absent means `default`, or all for an admin.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub namespaces: BTreeSet<Namespace>,
    /// Whether the token is a viewer of every namespace, including future ones.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub all_namespaces: bool,
    /// Whether the token reads only `/metrics`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub metrics_only: bool,
    /// Issuer of the ID tokens that CI jobs exchange for a sign-in as this token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub issuer: Option<String>,
    /// Audience that those ID tokens must have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub audience: Option<String>,
    /// Claims that those ID tokens must have.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub claims: BTreeMap<String, String>,
    /// The person or token that created it. Absent if that is unknown.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub created_by: String,
    /// The person who created it, directly or through other tokens. Absent if there is none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub person: String,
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
        let trust = token.terms.trust.as_ref();
        Self {
            metrics_only: token.terms.is_metrics_only,
            issuer: trust.map(|it| it.issuer.clone()),
            audience: trust.map(|it| it.audience.clone()),
            claims: trust.map(|it| it.claims.clone()).unwrap_or_default(),
            name: name.clone(),
            role: *role,
            namespaces: token.namespaces.0.clone(),
            all_namespaces: *token.views_all,
            created_by: token.creator.who.clone(),
            person: token.creator.person.clone(),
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
    /// Secret value of the token. It cannot be retrieved again. Empty if the token has an issuer.
    pub token: String,
    /// Audience that CI jobs must request for their ID tokens, if the token has an issuer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub audience: Option<String>,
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
    /// Role of the caller in the namespace `default`. An admin there is an admin everywhere.
    pub role: Role,
    /// Whether the caller has no role in the namespace `default`. If so, `role` has no meaning.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_role: bool,
    /// Roles of the caller in other namespaces. Absent for a cluster admin.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(feature = "schema", schemars(with = "BTreeMap<String, Role>"))]
    pub namespaces: BTreeMap<Namespace, Role>,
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

impl CallerView {
    /// Whether the caller manages the cluster and every namespace.
    pub fn is_cluster_admin(&self) -> bool {
        !self.no_role && self.role == Role::Admin
    }

    /// Returns the caller's role in a namespace.
    pub fn role_in(&self, namespace: &str) -> Option<Role> {
        if self.is_cluster_admin() || namespace == Namespace::DEFAULT.as_str() {
            return (!self.no_role).then_some(self.role);
        }
        self.namespaces.get(namespace).copied()
    }

    /// Whether the caller may read a workflow. A user's patterns apply only in `default`.
    pub fn may_read(&self, workflow: &Name) -> bool {
        let is_unlimited =
            self.readable.is_empty() || (self.session.is_some() && workflow.is_full());
        let (local, mut patterns) = (workflow.local(), self.readable.iter().chain(&self.workflows));
        self.role_in(workflow.namespace_str()).is_some()
            && (is_unlimited || patterns.any(|one| one.covers(&local)))
    }
}
