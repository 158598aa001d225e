//! The progress of a rolling upgrade.

use serde::{Deserialize, Serialize};

use crate::cluster::MemberVersion;

/// The cluster version and the release of each member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct UpgradeView {
    /// Data format that the cluster writes. A node can run any release that supports it.
    pub cluster_version: u32,
    /// Newest cluster version that the responding node supports.
    pub supported_version: u32,
    /// Whether an admin has put the automatic increase of the cluster version on hold.
    pub held: bool,
    /// All members, ordered by ID.
    pub members: Vec<MemberVersionView>,
}

/// The release that a member runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MemberVersionView {
    /// Node ID.
    pub id: u64,
    /// Address that the node listens on.
    pub address: String,
    /// Release that the node runs, such as `0.2.0`. Null if the node did not respond.
    pub version: Option<String>,
    /// Newest cluster version that the node supports. Null if the node did not respond.
    pub supported_version: Option<u32>,
}

impl From<MemberVersion> for MemberVersionView {
    fn from(MemberVersion { id, address, release }: MemberVersion) -> Self {
        let (version, format) = release.unzip();
        Self { id, address, version, supported_version: format.map(|format| format.0.into()) }
    }
}
