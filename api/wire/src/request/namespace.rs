//! Request bodies for namespaces, their members and grants, and shared settings.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::{Access, Namespace, QuotaKind, Role, WorkflowPattern};
use serde::{Deserialize, Serialize};

/// A request to create a namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CreateNamespaceRequest {
    /// Unique name of the namespace.
    pub name: Namespace,
}

/// The properties of a namespace. An absent field keeps its value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct UpdateNamespaceRequest {
    /// The purpose or owner of the namespace.
    pub description: Option<String>,
    /// Share of the free slots, relative to other namespaces. A new namespace has 1.
    pub weight: Option<u32>,
    /// Limits on `slots`, `live_runs`, `backfills` and `stored_bytes`. Null removes a limit.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schemars(with = "BTreeMap<String, Option<u64>>"))]
    pub quotas: BTreeMap<QuotaKind, Option<u64>>,
}

/// The role of a user or group in a namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MemberRole {
    /// Role of the member.
    pub role: Role,
}

/// A permission for the workflows of another namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GrantRequest {
    /// The namespace that gets the permission.
    pub to: Namespace,
    /// The permitted use.
    pub access: Access,
    /// A workflow of the owner, or a pattern such as `sales-*`. Default: all of its workflows.
    pub workflows: Option<WorkflowPattern>,
}

/// The namespaces that may use a setting. An empty request stops sharing it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ShareRequest {
    /// Share with every namespace, including future ones.
    pub all: bool,
    /// Share with these namespaces.
    pub namespaces: BTreeSet<Namespace>,
}

/// The namespaces of a token that works in more than one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TokenNamespaces {
    /// Namespaces in which the token has its role. Default: the selected namespace. Only a cluster
    /// admin can set this field.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub namespaces: BTreeSet<Namespace>,
}

/// A user's access to the namespace `default`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DefaultAccess {
    /// Ignore `role`, and give the user roles only as a member of namespaces.
    #[serde(default)]
    pub no_role: bool,
}

/// The state of a namespace's schedules and file triggers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ScheduleSwitch {
    /// Whether they start runs.
    pub enabled: bool,
}

/// The workers that may run the tasks of a namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WorkerChoice {
    /// Use only the workers that are reserved for the namespace.
    pub reserved_only: bool,
}

/// The files of a namespace to free.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct GcRequest {
    /// Keep the files that were used within this time. Default: `1d`.
    pub older_than: Option<String>,
    /// Also delete the old versions of workflows, with their project files.
    pub old_versions: bool,
}

/// Whether a new token reaches beyond the namespaces that it lists.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct TokenReach {
    /// Make a viewer of every namespace, including future ones. Only a cluster admin can.
    pub all_namespaces: bool,
}

/// Restricts a new token to metrics, or lets CI jobs sign in as it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct TokenUse {
    /// Allow only `/metrics`. Needs the role `viewer`. In `default`, it covers every namespace.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub metrics_only: bool,
    /// URL of the issuer whose ID tokens can be exchanged. The token then has no value of its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub issuer: Option<String>,
    /// Values that the claims of an ID token must have. One must identify the repository.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub claims: BTreeMap<String, String>,
}

/// The proof of a CI job's identity.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ExchangeTokenRequest {
    /// The job's ID token, of at most 16 KiB.
    pub id_token: super::Password,
}

/// The part of Vault that the secrets of a namespace may read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct VaultPath {
    /// Path as `vault kv` takes it, such as `secret/sales`. Null allows nothing.
    pub path: Option<String>,
}
