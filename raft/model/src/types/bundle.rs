//! Bundles: the project files of a workflow version.
//!
//! The state only lists bundles. Their bytes travel beside the log, and a quorum has them before a
//! bundle is listed.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::format::Since;
use crate::types::id::{LogIndex, UnixMs};

/// Maximum number of bundles per namespace. Every node and every snapshot lists all of them.
pub const BUNDLES_MAX: usize = 100_000;

/// Identifies a bundle by its content: the SHA-256 of its archive. Written as 64 hex digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BundleId(pub [u8; 32]);

/// The error for a string that is not a valid [`BundleId`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid bundle id {0:?}: use the SHA-256 of the archive, as 64 hex digits")]
pub struct BundleIdError(pub String);

/// A bundle that the cluster stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Bundle {
    /// The size of the archive.
    pub bytes: u64,
    /// The number of files in the archive.
    pub files: u64,
    /// When the bundle was last uploaded.
    pub created_at: UnixMs,
    /// When a definition last started or stopped using the bundle; `None` if none ever used it.
    pub last_used: Option<UnixMs>,
    /// Identifies the namespace of the first upload by the entry that created the namespace.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub uploader: Since<3, LogIndex>,
}

impl Bundle {
    /// Returns the time of the last upload or use.
    pub(crate) fn touched_at(&self) -> UnixMs {
        self.last_used.map_or(self.created_at, |used| used.max(self.created_at))
    }
}

// Stored text: part of format 2, do not reword.
impl fmt::Display for BundleId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for BundleId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BundleId({self})")
    }
}

impl FromStr for BundleId {
    type Err = BundleIdError;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let invalid = || BundleIdError(text.chars().take(80).collect());
        let mut id = [0; 32];
        if text.len() != 2 * id.len() || !text.bytes().all(|b| b.is_ascii_hexdigit()) {
            return Err(invalid());
        }
        for (at, byte) in id.iter_mut().enumerate() {
            *byte = u8::from_str_radix(&text[2 * at..2 * at + 2], 16).ok().ok_or_else(invalid)?;
        }
        Ok(Self(id))
    }
}

impl Serialize for BundleId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.collect_str(self)
        } else {
            self.0.serialize(serializer)
        }
    }
}

impl<'de> Deserialize<'de> for BundleId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
        } else {
            <[u8; 32]>::deserialize(deserializer).map(Self)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_is_hex_in_text_and_raw_in_the_log() {
        let (id, hex) = (BundleId([0x0a; 32]), "0a".repeat(32));
        assert_eq!(id.to_string(), hex);
        assert_eq!(hex.to_uppercase().parse(), Ok(id));
        let json = serde_json::to_string(&id).unwrap();
        assert_eq!(json, format!("\"{hex}\""));
        assert_eq!(serde_json::from_str::<BundleId>(&json).unwrap(), id);
        let config = bincode::config::standard();
        let bytes = bincode::serde::encode_to_vec(id, config).unwrap();
        assert_eq!(bytes, id.0);
        assert_eq!(bincode::serde::decode_from_slice(&bytes, config).ok(), Some((id, 32)));
    }

    #[test]
    fn id_must_be_64_hex_digits() {
        for bad in [String::new(), "0".repeat(63), "0".repeat(65), "+1".repeat(32), "é".repeat(32)]
        {
            assert!(bad.parse::<BundleId>().is_err(), "{bad:?}");
        }
    }
}
