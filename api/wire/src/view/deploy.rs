//! The facts about a stored workflow that a client needs to plan a deploy.

use std::hash::Hash as _;

use quorate_model::format::Since;
use quorate_model::workflow::Definition;
use quorate_model::{BundleId, Name, State};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use xxhash_rust::xxh3::Xxh3Default;

use super::retention::RetentionSpecView;
use super::workflow::WorkflowView;

/// The latest version of a workflow, with digests in place of its content.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct DeployedWorkflow {
    /// Workflow name.
    pub name: Name,
    /// Version number.
    pub version: u32,
    /// Log index of the entry that created the version.
    pub index: u64,
    /// SHA-256 of the workflow file, in hexadecimal.
    pub source_sha256: String,
    /// Opaque digest of the compiled definition. It differs between releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub definition_digest: Option<String>,
    /// ID of the bundle that holds the project files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bundle: Option<BundleId>,
    /// Names of the schedules.
    pub schedules: Vec<Name>,
    /// Names of the triggers.
    pub triggers: Vec<Name>,
    /// The workflow's own retention limits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention: Option<RetentionSpecView>,
    /// Whether the workflow is paused.
    pub paused: bool,
    /// Whether it was written in edition 1 or 2, so that the same file may now mean something else.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_older_rules: bool,
    /// The git commit from which the version was deployed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// The named project that has deployed the workflow.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project: Option<Name>,
    /// The path of its file when it was last applied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    /// The names that it has had before.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_names: Vec<Name>,
}

impl DeployedWorkflow {
    /// Builds the view of the workflow that has this name, or had it.
    #[must_use]
    pub fn of(state: &State, name: &Name) -> Option<Self> {
        let mut names = state.renames().names_of(name).cloned();
        let name = names.next()?;
        let workflow = state.workflows().get(&name)?;
        let (version, latest) = workflow.latest();
        let (definition, source) =
            (state.definition(latest.definition), workflow.provenance.as_ref());
        Some(Self {
            name,
            version,
            index: latest.created_index.0,
            source_sha256: sha256(&definition.source),
            definition_digest: Some(digest(definition)),
            bundle: definition.bundle.0,
            schedules: definition.schedules.iter().map(|one| one.name.clone()).collect(),
            triggers: definition.triggers.iter().map(|one| one.name.clone()).collect(),
            retention: RetentionSpecView::of(definition.retention.0),
            paused: workflow.pause.is_some(),
            has_older_rules: definition.is_from_older_edition(),
            commit: latest.commit.as_ref().map(ToString::to_string),
            project: source.and_then(|it| it.project.clone()),
            file: source.and_then(|it| it.file.clone()),
            former_names: names.collect(),
        })
    }

    /// Whether the version was compiled from this text.
    #[must_use]
    pub fn has_source(&self, source: &str) -> bool {
        self.source_sha256 == sha256(source)
    }

    /// Whether the version equals `definition` apart from the bundle. Always false for a server of
    /// another release, which may compile the same file differently.
    #[must_use]
    pub fn has_definition(&self, definition: &Definition) -> bool {
        self.definition_digest.as_ref().is_some_and(|stored| *stored == digest(definition))
    }
}

impl From<&WorkflowView> for DeployedWorkflow {
    fn from(view: &WorkflowView) -> Self {
        Self {
            name: view.name.clone(),
            version: view.version,
            index: view.index,
            source_sha256: sha256(&view.source),
            definition_digest: None,
            bundle: view.bundle,
            schedules: view.schedules.iter().map(|one| one.name.clone()).collect(),
            triggers: view.triggers.iter().map(|one| one.name.clone()).collect(),
            retention: view.retention.clone(),
            paused: view.pause.is_some(),
            has_older_rules: false,
            commit: view.commit.clone(),
            project: None,
            file: None,
            former_names: Vec::new(),
        }
    }
}

fn sha256(text: &str) -> String {
    hex::encode(Sha256::digest(text))
}

/// [`Definition::id`] would take most of the time of a deploy that changes little.
fn digest(definition: &Definition) -> String {
    let mut hasher = Xxh3Default::new();
    let without_files = Definition { bundle: Since(None), ..definition.clone() };
    (env!("CARGO_PKG_VERSION"), without_files).hash(&mut hasher);
    format!("{:032x}", hasher.digest128())
}
