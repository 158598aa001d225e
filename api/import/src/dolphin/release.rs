//! The DolphinScheduler release whose behavior an import reproduces.

use std::fmt;
use std::str::FromStr;

use super::model::{Version, Workflow};

/// The patch number of a version that states none. It sorts after every real patch.
const LAST_PATCH: u8 = u8::MAX;

/// The release lines that can be imported.
const LINES: [(u8, u8); 7] = [(1, 3), (2, 0), (3, 0), (3, 1), (3, 2), (3, 3), (3, 4)];

/// A DolphinScheduler version, such as `3.2.1`. `3.2` means the last release of that line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DolphinVersion {
    line: (u8, u8),
    patch: u8,
}

impl DolphinVersion {
    /// Creates a version from its three numbers.
    #[must_use]
    pub const fn new(major: u8, minor: u8, patch: u8) -> Self {
        Self { line: (major, minor), patch }
    }
}

impl FromStr for DolphinVersion {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let numbers: Option<Vec<u8>> = text.split('.').map(|part| part.parse().ok()).collect();
        let version = match numbers.as_deref() {
            Some(&[major, minor]) => Some(Self::new(major, minor, LAST_PATCH)),
            Some(&[major, minor, patch]) => Some(Self::new(major, minor, patch)),
            _ => None,
        };
        version.filter(|version| LINES.contains(&version.line)).ok_or_else(|| {
            format!(
                "unknown DolphinScheduler version {text:?}; use 1.3, 2.0, 3.0 to 3.4, or a full \
                 version such as 3.2.1"
            )
        })
    }
}

impl fmt::Display for DolphinVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.line.0, self.line.1)?;
        if self.patch == LAST_PATCH { Ok(()) } else { write!(f, ".{}", self.patch) }
    }
}

impl Workflow {
    /// States the release, which the format of a definition only narrows down.
    pub(crate) fn set_release(&mut self, release: DolphinVersion) {
        self.release = Some(release);
        self.version = match release.line {
            (..=1, _) => Version::V1,
            (2, _) => Version::V2,
            (3, ..=1) => Version::V3,
            (3, 2) => Version::V32,
            _ => Version::V33,
        };
    }

    /// Whether the workflow ran on this release or a later one. If no release is stated, the last
    /// one that writes the definition's format is assumed.
    pub(crate) fn since(&self, major: u8, minor: u8, patch: u8) -> bool {
        let line = match self.version {
            Version::V1 => (1, 3),
            Version::V2 => (2, 0),
            Version::V3 => (3, 1),
            Version::V32 => (3, 2),
            Version::V33 => (3, 4),
        };
        let release = self.release.unwrap_or(DolphinVersion { line, patch: LAST_PATCH });
        release >= DolphinVersion::new(major, minor, patch)
    }
}
