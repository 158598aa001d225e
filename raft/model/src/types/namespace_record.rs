//! The record of a namespace: its share of the workers, its members and its grants.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::format::Since;
use crate::types::account::{Identity, is_valid_claim};
use crate::types::id::{LogIndex, Name, NameError, UnixMs};
use crate::types::intervention::Pause;
use crate::types::namespace::Namespace;
use crate::types::namespace_error::NamespaceError;
use crate::types::secret::Sealed;
use crate::types::secret_source::SecretSource;
use crate::types::task::LogStamp;
use crate::types::token::{Role, WorkflowPattern};

/// Maximum number of namespaces, including `default`.
pub const NAMESPACES_MAX: usize = 1_000;

/// Maximum weight of a namespace.
pub const WEIGHT_MAX: u32 = 1_000;

/// Maximum number of members per namespace. A group counts once.
pub const MEMBERS_MAX: usize = 1_000;

/// Maximum number of grants that one namespace gives.
pub const GRANTS_MAX: usize = 1_000;

/// The words before the colon of a [`Member`].
pub(crate) const MEMBER_KINDS: [&str; 4] = ["user", "oidc", "ldap", "group"];

/// A stored namespace.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct NamespaceRecord {
    /// Human-readable description.
    pub description: String,
    /// The namespace's relative share of the free slots, from 1 to [`WEIGHT_MAX`].
    pub weight: u32,
    /// The upper limits.
    pub quotas: Quotas,
    /// The roles of people and groups.
    pub members: BTreeMap<Member, Role>,
    /// The access of other namespaces to this one's workflows.
    pub grants: BTreeSet<NamespaceGrant>,
    /// Set while the schedules of the namespace start no runs.
    pub schedules_off: Option<Pause>,
    /// When the namespace was created; zero for `default`.
    pub created: LogStamp,
    /// Whether its tasks run only on the workers that are reserved for it.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub is_confined: Since<4, bool>,
    /// The latest request to free its files on the workers.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub collection: Since<4, Option<Collection>>,
    /// The path in Vault below which its secrets may read. Without one, they may read nothing.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub vault_path: Since<5, Option<String>>,
}

/// A request to free the unused files of a namespace. A worker that was down catches up on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Collection {
    /// The entry that holds the request.
    pub index: LogIndex,
    /// Files that were used after this time stay.
    pub unused_since: UnixMs,
}

impl NamespaceRecord {
    pub(crate) const INITIAL: Self = Self {
        description: String::new(),
        weight: 1,
        quotas: Quotas { slots: None, live_runs: None, backfills: None, stored_bytes: None },
        members: BTreeMap::new(),
        grants: BTreeSet::new(),
        schedules_off: None,
        created: LogStamp { index: LogIndex(0), at: UnixMs(0) },
        is_confined: Since(false),
        collection: Since(None),
        vault_path: Since(None),
    };

    /// Refuses a secret of this namespace that reads outside [`vault_path`](Self::vault_path).
    pub(crate) fn check_source(&self, name: &Name, sealed: &Sealed) -> Result<(), NamespaceError> {
        let Some(SecretSource::Vault { path, .. }) = sealed.source() else { return Ok(()) };
        if self.vault_path.as_ref().is_some_and(|allowed| path.is_within(allowed)) {
            return Ok(());
        }
        let (secret, path) = (name.clone(), path.to_string());
        Err(NamespaceError::OutsideVaultPath { secret, path, allowed: self.vault_path.0.clone() })
    }

    /// Returns the highest role that a person has as a member, directly or through a group.
    #[must_use]
    pub fn role_of(&self, identity: &Identity, groups: &[String]) -> Option<Role> {
        let groups = groups.iter().map(|group| Member(format!("group:{group}")));
        let own = self.members.iter().filter(|(member, _)| identity.is_named(member.as_str()));
        groups.filter_map(|one| self.members.get(&one)).chain(own.map(|it| it.1)).max().copied()
    }
}

/// The upper limits of a namespace. An absent quota is unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Quotas {
    /// Worker slots in use.
    pub slots: Option<u64>,
    /// Unfinished runs.
    pub live_runs: Option<u64>,
    /// Unfinished backfills.
    pub backfills: Option<u64>,
    /// Bytes of stored files.
    pub stored_bytes: Option<u64>,
}

/// Identifies a field of [`Quotas`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub enum QuotaKind {
    /// Worker slots in use.
    Slots,
    /// Unfinished runs.
    LiveRuns,
    /// Unfinished backfills.
    Backfills,
    /// Bytes of stored files.
    StoredBytes,
}

impl Quotas {
    /// Returns one quota.
    #[must_use]
    pub fn get(mut self, kind: QuotaKind) -> Option<u64> {
        *self.get_mut(kind)
    }

    pub(crate) fn get_mut(&mut self, kind: QuotaKind) -> &mut Option<u64> {
        match kind {
            QuotaKind::Slots => &mut self.slots,
            QuotaKind::LiveRuns => &mut self.live_runs,
            QuotaKind::Backfills => &mut self.backfills,
            QuotaKind::StoredBytes => &mut self.stored_bytes,
        }
    }
}

// Stored text: part of format 3, do not reword.
impl fmt::Display for QuotaKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Slots => "slots",
            Self::LiveRuns => "live runs",
            Self::Backfills => "backfills",
            Self::StoredBytes => "stored bytes",
        })
    }
}

/// A person or a group: `user:NAME`, `oidc:NAME`, `ldap:NAME` or `group:NAME`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct Member(String);

impl Member {
    /// Returns the member as a string.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl From<&Identity> for Member {
    fn from(identity: &Identity) -> Self {
        Self(identity.to_string())
    }
}

impl TryFrom<String> for Member {
    type Error = NamespaceError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let (kind, name) = text.split_once(':').unwrap_or_default();
        if MEMBER_KINDS.contains(&kind) && is_valid_claim(name) {
            return Ok(Self(text));
        }
        Err(NamespaceError::BadMember(NameError::new(&text).0))
    }
}

impl FromStr for Member {
    type Err = NamespaceError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.to_owned().try_into()
    }
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Allows the workflows of another namespace to use some workflows of the owner.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct NamespaceGrant {
    /// The namespace that receives the access.
    pub to: Namespace,
    /// The allowed use.
    pub access: Access,
    /// The owner's workflows: a name, or a prefix followed by `*`.
    pub workflows: WorkflowPattern,
}

/// A use of another namespace's workflow. Neither use includes the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub enum Access {
    /// Wait for its runs, or be triggered by them.
    Wait,
    /// Start it as a sub-workflow.
    Call,
}

// Stored text: part of format 3, do not reword.
impl fmt::Display for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Wait => "wait",
            Self::Call => "call",
        })
    }
}

impl FromStr for Access {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = [Self::Wait, Self::Call].into_iter().find(|one| one.to_string() == text);
        found.ok_or_else(|| format!("unknown access {text:?}; use wait or call"))
    }
}
