//! Wire types for namespaces and shared settings.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::{
    Audience, Member, Name, Namespace, NamespaceGrant, NamespaceRecord, NamespaceUsage, Quotas,
    Role, SettingKind, State,
};
use serde::{Deserialize, Serialize};

/// A namespace, which owns workflows, runs and settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NamespaceView {
    /// Unique name of the namespace.
    pub name: Namespace,
    /// The purpose or owner of the namespace.
    pub description: String,
    /// Share of the free slots, relative to other namespaces.
    pub weight: u32,
    /// Limits on the use of the cluster.
    pub quotas: Quotas,
    /// Current use of the cluster.
    pub usage: NamespaceUsage,
    /// Size of its project files on each node, in bytes. Present only when getting one namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project_bytes: Option<u64>,
    /// Whether its tasks run only on the workers that are reserved for it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reserved_only: bool,
    /// Path in Vault below which its secrets may read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vault_path: Option<String>,
    /// Role of the caller in the namespace.
    pub role: Role,
    /// Number of stored workflows.
    pub workflows: usize,
    /// Whether the schedules of the namespace start runs.
    pub schedules: bool,
    /// Role of each member: `user:NAME`, `oidc:NAME`, `ldap:NAME` or `group:NAME`.
    #[cfg_attr(feature = "schema", schemars(with = "BTreeMap<String, Role>"))]
    pub members: BTreeMap<Member, Role>,
    /// Permissions that the namespace has given to others.
    pub grants: Vec<NamespaceGrant>,
    /// Permissions that others have given to the namespace. Present only when getting one
    /// namespace, for an author or a caller who may read all of its workflows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub received_grants: Option<Vec<NamespaceGrant>>,
}

impl NamespaceView {
    /// Builds the view for a caller with `role`.
    pub fn of(state: &State, name: &Namespace, record: &NamespaceRecord, role: Role) -> Self {
        Self {
            name: name.clone(),
            description: record.description.clone(),
            weight: record.weight,
            quotas: record.quotas,
            usage: state.namespace_usage(name),
            project_bytes: None,
            reserved_only: *record.is_confined,
            vault_path: record.vault_path.0.clone(),
            role,
            workflows: name.entries(state.workflows()).count(),
            schedules: record.schedules_off.is_none(),
            members: record.members.clone(),
            grants: record.grants.iter().cloned().collect(),
            received_grants: None,
        }
    }
}

/// An object that keeps a namespace from being deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct OwnedObject {
    /// `backfill`, `run`, `workflow`, `pool`, `worker-credential`, or a kind of setting.
    pub kind: String,
    /// Full name or ID.
    pub name: String,
    /// Whether another namespace uses the object too.
    pub shared: bool,
}

/// The result of a request to free the files of a namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GcView {
    /// Bytes of project files that each node frees.
    pub project_bytes: u64,
    /// Log index of the request. A worker reports it as `gc_index` once it has freed its files.
    pub index: u64,
}

/// A setting that other namespaces may use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ShareView {
    /// Kind of the setting, such as `secret`.
    pub kind: String,
    /// Full name of the setting. Workflows refer to it without its namespace.
    pub name: Name,
    /// Whether every namespace may use the setting.
    pub all: bool,
    /// Namespaces that may use the setting. Only members of its owner see all of them.
    pub namespaces: BTreeSet<Namespace>,
}

impl ShareView {
    /// Builds the view from the stored state.
    pub fn of(kind: SettingKind, name: &Name, audience: &Audience) -> Self {
        let (all, namespaces) = match audience {
            Audience::All => (true, BTreeSet::new()),
            Audience::Only(namespaces) => (false, namespaces.clone()),
        };
        Self { kind: kind.to_string(), name: name.clone(), all, namespaces }
    }
}
