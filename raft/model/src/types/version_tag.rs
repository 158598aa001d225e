//! Version tags for optimistic concurrency control (`If-Match`).

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::types::id::LogIndex;

/// Identifies a version of a named object.
///
/// An object that is deleted and created again restarts at version 1, so the number alone could let
/// a caller overwrite a version it has never seen. The log index makes the tag unique.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct VersionTag {
    /// The version number; 0 if the object does not exist.
    pub version: u32,
    /// The log entry that created the version; `None` if the caller knows only the number.
    pub index: Option<LogIndex>,
}

impl VersionTag {
    /// Creates the tag of an existing version.
    #[must_use]
    pub fn new(version: u32, index: LogIndex) -> Self {
        Self { version, index: Some(index) }
    }

    /// Returns the expected and the actual version number if the tags do not match.
    pub(crate) fn mismatch(expected: Option<Self>, found: Option<Self>) -> Option<(u32, u32)> {
        let (expected, found) = (expected?, found.unwrap_or_default());
        let is_match = expected.version == found.version
            && (expected.index.is_none() || expected.index == found.index);
        (!is_match).then_some((expected.version, found.version))
    }
}

impl From<u32> for VersionTag {
    fn from(version: u32) -> Self {
        Self { version, index: None }
    }
}

impl fmt::Display for VersionTag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "v{}", self.version)?;
        self.index.map_or(Ok(()), |index| write!(f, "-{}", index.0))
    }
}
