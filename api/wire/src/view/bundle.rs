//! Wire types for bundles and their files.

use quorate_model::{Bundle, BundleId};
use serde::{Deserialize, Serialize};

use crate::bundle::BundleFile;
use crate::time::Time;

/// A bundle: the project files of one or more workflow versions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct BundleView {
    /// SHA-256 of the archive.
    pub id: BundleId,
    /// Size of the archive in bytes.
    pub size: u64,
    /// Number of files.
    pub files: u64,
    /// When the bundle was last uploaded.
    pub created_at: Time,
}

impl BundleView {
    /// Builds the view from the stored state.
    #[must_use]
    pub fn of(id: BundleId, bundle: &Bundle) -> Self {
        Self { id, size: bundle.bytes, files: bundle.files, created_at: Time(bundle.created_at) }
    }
}

/// A file in a bundle.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct BundleFileView {
    /// Path, relative to the workflow file.
    pub path: String,
    /// Size in bytes.
    pub size: u64,
    /// Whether the file is executable.
    pub executable: bool,
    /// SHA-256 of the content, in hexadecimal.
    pub sha256: String,
}

impl From<&BundleFile> for BundleFileView {
    fn from(file: &BundleFile) -> Self {
        let BundleFile { path, size, executable, sha256, offset: _ } = file;
        let sha256 = hex::encode(sha256);
        Self { path: path.clone(), size: *size, executable: *executable, sha256 }
    }
}
