//! Requests that deploy many workflows, and send only the changes.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_model::{BundleId, Name};
use serde::{Deserialize, Serialize};

/// Maximum number of workflows in one bulk request.
pub const BULK_WORKFLOWS_MAX: usize = 100;

/// The workflows to look up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GetWorkflowsRequest {
    /// Up to 100 workflow names.
    pub names: Vec<Name>,
}

/// The workflows to store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PutWorkflowsRequest {
    /// Up to 100 workflows, each with a different name.
    pub workflows: Vec<NextVersion>,
}

/// The next version of a workflow. Set either `source` or `keep_definition`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NextVersion {
    /// Workflow name.
    pub name: Name,
    /// The version that must be the latest, or 0 if the workflow must not exist.
    pub expected_version: u32,
    /// The `index` of that version. It detects a workflow that was deleted and created again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expected_index: Option<u64>,
    /// The workflow file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// Change only the bundle. The version keeps its compiled definition, including the text of the
    /// SQL files and templates that it was compiled with.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keep_definition: bool,
    /// ID of the uploaded bundle that holds the project files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bundle: Option<BundleId>,
    /// Full hash of the git commit, with `-dirty` if the files have uncommitted changes. It makes
    /// no new version, and is ignored before cluster version 3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
}

/// The difference between a stored bundle and a new one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct BundlePatch {
    /// ID of the stored bundle.
    pub base: BundleId,
    /// The files to add or replace.
    #[serde(default)]
    pub files: Vec<PatchFile>,
    /// The paths to leave out.
    #[serde(default)]
    pub removed: Vec<String>,
}

/// A new or changed project file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct PatchFile {
    /// Path, relative to the workflow file.
    pub path: String,
    /// Whether the file is executable.
    #[serde(default)]
    pub executable: bool,
    /// The content, in Base64.
    pub content: String,
}

impl PatchFile {
    /// Encodes a file.
    #[must_use]
    pub fn new(path: String, executable: bool, content: &[u8]) -> Self {
        Self { path, executable, content: STANDARD.encode(content) }
    }

    /// Returns the content, or `None` if it is not valid Base64.
    #[must_use]
    pub fn decode(&self) -> Option<Vec<u8>> {
        STANDARD.decode(&self.content).ok()
    }
}
