//! Store a workflow.

use serde::{Deserialize, Serialize};

use crate::apply::output::Output;
use crate::apply::version::{check, describe, put};
use crate::format::Since;
use crate::state::State;
use crate::types::id::Name;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::version_tag::VersionTag;
use crate::types::workflow::{Definition, GitCommit, Workflow};

/// Stores a workflow as a new version, unless the latest version has the same definition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutWorkflow {
    /// The workflow name.
    pub name: Name,
    /// The definition.
    pub definition: Definition,
    /// The expected latest version: 0 if the workflow must not exist, or `None` to skip the check.
    pub expected: Option<VersionTag>,
    /// The git commit of the files. A different commit alone makes no new version.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub commit: Since<3, Option<GitCommit>>,
}

impl PutWorkflow {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { name, mut definition, expected, commit } = self;
        state.check_owner(&name)?;
        definition.place_in(&name.namespace());
        definition.validate().map_err(Rejection::BadDefinition)?;
        let definition = state.renames.follow(&name, &definition).unwrap_or(definition);
        check(state, &name, &definition)?;
        let found = state.workflows.get(&name).map(Workflow::tag);
        if let Some((expected, current)) = VersionTag::mismatch(expected, found) {
            return Err(Rejection::VersionMismatch { workflow: name, expected, current });
        }

        let (tag, changed) = put(state, output, &name, definition);
        describe(state, output, &name, commit.0, Vec::new());
        Ok(Reply::WorkflowPut { tag, changed })
    }
}
