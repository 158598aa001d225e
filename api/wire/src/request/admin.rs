//! Request bodies for workflows, channels, pools, secrets, workers and cluster membership.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use quorate_model::{AlertKind, WorkflowPattern};
use serde::{Deserialize, Serialize};

use super::{BY_BYTES_MAX, at_most};

/// Changes to a workflow's status. The definition is not affected.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct UpdateWorkflowRequest {
    /// Whether the workflow is paused. While it is paused, its current and future runs start no
    /// tasks.
    pub paused: bool,
}

/// A request to create or update a notification channel.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PutChannelRequest {
    /// Channel kind, such as `slack` or `email`.
    pub kind: String,
    /// Options for this kind of channel, such as `url`.
    #[serde(default)]
    pub options: BTreeMap<String, String>,
    /// Events to send, for the cluster and for workflows without `alerts`. Default: all events that
    /// report a problem.
    pub when: Option<BTreeSet<AlertKind>>,
    /// Minimum interval between messages, up to `24h`. Default: `1m`.
    pub every: Option<String>,
}

/// The size of a pool.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PutPoolRequest {
    /// Number of slots. By default, each running task uses one.
    pub slots: u32,
}

/// The plaintext value of a secret.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SecretValue {
    /// Value of the secret, from 4 bytes to 32 KiB.
    pub value: String,
}

/// The source of a secret whose value is not stored in the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SecretReference {
    /// `file:KEY` or `vault:PATH#FIELD`.
    pub from: String,
}

/// Omits the value, so that it never reaches a log.
impl fmt::Debug for SecretValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SecretValue").finish_non_exhaustive()
    }
}

/// The workflows that may use a secret.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SecretScope {
    /// Names or patterns such as `sales-*`. An empty list means all workflows. By default, an
    /// existing secret keeps its limit and a new secret has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workflows: Option<Vec<WorkflowPattern>>,
}

/// The workflows that a token may read.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ReadScope {
    /// Names or patterns such as `sales-*`. The token can read only these workflows and those in
    /// `workflows`. Empty means all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub readable: Vec<WorkflowPattern>,
}

/// Who requests an action.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Actor {
    /// Name of the requester. It is not verified.
    #[serde(deserialize_with = "at_most::<BY_BYTES_MAX, _>")]
    pub by: String,
}

/// A request to add a node.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AddMemberRequest {
    /// The node's address, as `HOST:PORT`.
    pub address: String,
    /// Whether the node becomes a voter. Default: true.
    pub voter: Option<bool>,
}

/// A request to transfer leadership.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TransferLeadershipRequest {
    /// The id of the new leader. Default: any other voter.
    pub to: Option<u64>,
}
