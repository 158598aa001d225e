//! Requests that deploy many workflows, and send only the changes.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_model::{BundleId, Name};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;

/// Maximum number of workflows in one bulk request.
pub const BULK_WORKFLOWS_MAX: usize = 100;

/// Maximum number of workflows that one part of a deploy stores.
pub const DEPLOY_WORKFLOWS_MAX: usize = 1_000;

/// Maximum number of project files that a deploy names.
pub const PROJECT_FILES_MAX: usize = 100;

/// A deploy, or one part of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct DeployRequest {
    /// A new random UUID. It joins the parts, and makes it safe to repeat a request.
    #[cfg_attr(feature = "schema", schemars(with = "Option<String>"))]
    pub draft: Option<Uuid>,
    /// Number of this part, from 0. Send the parts in their order, and settings and deletions first.
    pub part: u32,
    /// Whether another part follows. Nothing takes effect before the last.
    pub more: bool,
    /// Name of the project.
    pub project: Option<Name>,
    /// Full hash of the git commit, with `-dirty` if the files have uncommitted changes.
    pub commit: Option<String>,
    /// Name of the author, if the caller has none.
    pub by: String,
    /// Up to 1,000 workflows to store.
    pub workflows: Vec<NextVersion>,
    /// The workflows to delete. No remaining workflow may need them.
    pub delete: Vec<Name>,
    /// The settings to create or replace.
    pub settings: Vec<DeclaredSetting>,
    /// Turn the schedules of the namespace on or off.
    pub schedules: Option<bool>,
    /// Keep the results of the changes that this deploy reverts.
    pub keep_results: bool,
    /// The paths of up to 100 project files that hold the settings.
    pub project_files: Vec<String>,
    /// All variables that these files declare. Set it only in the last part of each namespace.
    pub variables: Option<Vec<Name>>,
    /// Delete the variables that these files have created and no longer declare, if tasks read them.
    pub prune: bool,
}

/// A setting in a deploy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DeclaredSetting {
    /// `pool`, `calendar`, `variable`, `environment`, `connection` or `channel`.
    pub kind: String,
    /// Name of the setting.
    pub name: Name,
    /// The body of a `PUT` for that kind.
    pub value: Value,
}

/// The options of a rollback.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct RollbackRequest {
    /// A new random UUID, which makes it safe to repeat the request.
    #[cfg_attr(feature = "schema", schemars(with = "Option<String>"))]
    pub draft: Option<Uuid>,
    /// Name of the author, if the caller has none.
    pub by: String,
    /// Keep the results of the deploy, because they are fine.
    pub keep_results: bool,
    /// Check the rollback without making it.
    pub dry_run: bool,
}

/// The options for restoring a version.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RestoreRequest {
    /// Name of the author, if the caller has none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub by: String,
    /// Keep the results of the later versions, because they are fine.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keep_results: bool,
}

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
    /// In a deploy, the stored workflow to rename. The expected version is then that workflow's.
    /// Default: the file's `renamed_from`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub renamed_from: Option<Name>,
    /// In a deploy, the workflow's project. Default: that of the deploy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project: Option<Name>,
    /// In a deploy, the path of the workflow file in its project, of at most 4,096 bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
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
