//! Rejections that concern namespaces.

use serde::{Deserialize, Serialize};

use crate::types::id::{NAMESPACE_BYTES_MAX, Name};
use crate::types::namespace::Namespace;
use crate::types::namespace_record::{Access, Member, NamespaceGrant, QuotaKind};
use crate::types::setting::SettingKind;

/// The reason for rejecting a command about a namespace, or one that crosses its boundary.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
pub enum NamespaceError {
    /// The text is not the name of a namespace.
    #[error(
        "invalid namespace {0:?}: use 1 to {NAMESPACE_BYTES_MAX} bytes of letters, digits, '.', \
         '_' or '-', and start with a letter, a digit or '_'"
    )]
    BadName(String),
    /// The text is not a member.
    #[error("invalid member {0:?}: use user:NAME, oidc:NAME, ldap:NAME or group:NAME")]
    BadMember(String),
    /// Another value is invalid. The text is stored, so it is part of the format.
    #[error("{0}")]
    Invalid(String),
    /// The namespace does not exist.
    #[error("namespace {0} not found; an admin can create it with `quorate namespace create {0}`")]
    NotFound(Namespace),
    /// A namespace with this name exists.
    #[error("namespace {0} already exists")]
    Exists(Namespace),
    /// The namespace cannot be deleted yet.
    #[error("namespace {namespace} is not empty: it has {object}; remove its objects first")]
    NotEmpty {
        /// The namespace.
        namespace: Namespace,
        /// The kind and the name of one object.
        object: String,
    },
    /// The history of a deleted namespace with this name still exists.
    #[error("the runs of the deleted namespace {0} are still being removed; try again shortly")]
    Deleting(Namespace),
    /// A fixed limit is reached.
    #[error("too many {objects} (limit {limit}); remove an unused one")]
    TooMany {
        /// The kind of object, in the plural.
        objects: String,
        /// The limit.
        limit: u64,
    },
    /// The person or group is not a member.
    #[error("{1} is not a member of namespace {0}")]
    NoSuchMember(Namespace, Member),
    /// The grant does not exist.
    #[error("namespace {} has no `{}` grant for exactly {}", .0.to, .0.access, .0.workflows)]
    NoSuchGrant(Box<NamespaceGrant>),
    /// The owner of a workflow does not allow its use. The workflow may not exist.
    #[error(
        "namespace {namespace} has no `{access}` grant for workflow {workflow}; an admin of \
         namespace {} can give it with `quorate namespace grant`",
        workflow.namespace_str()
    )]
    NotGranted {
        /// The namespace that needs the grant.
        namespace: Namespace,
        /// The use.
        access: Access,
        /// The stored name of the workflow.
        workflow: Name,
    },
    /// A namespace would see two shared settings with the same name.
    #[error("{kind} {other} is already shared with one of these namespaces; use another name")]
    AlreadyShared {
        /// The kind of setting.
        kind: SettingKind,
        /// The stored name of the other setting.
        other: Name,
    },
    /// A quota is reached.
    #[error("namespace {namespace} has reached its quota of {limit} {quota}")]
    QuotaExceeded {
        /// The namespace.
        namespace: Namespace,
        /// The quota.
        quota: QuotaKind,
        /// Its value.
        limit: u64,
    },
    /// A secret would read a path in Vault that its namespace does not have.
    #[error(
        "secret {secret} reads {path} in Vault, but namespace {0} may read {1}; a cluster admin \
         sets that with `quorate namespace set {0} --vault-path PATH`",
        secret.namespace_str(),
        allowed.as_ref().map_or_else(|| "nothing there".to_owned(), |path| format!("only below {path}"))
    )]
    OutsideVaultPath {
        /// The stored name of the secret.
        secret: Name,
        /// The path that it reads.
        path: String,
        /// The path of the namespace.
        allowed: Option<String>,
    },
}
