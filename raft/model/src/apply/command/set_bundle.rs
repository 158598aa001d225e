//! Give a workflow other project files.

use serde::{Deserialize, Serialize};

use crate::apply::output::Output;
use crate::apply::version::{add_version, describe};
use crate::state::State;
use crate::types::bundle::BundleId;
use crate::types::id::Name;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::version_tag::VersionTag;
use crate::types::workflow::GitCommit;

/// Adds a version that is the latest one with another bundle. The result is that of
/// [`PutWorkflow`](super::PutWorkflow), but the log does not repeat the definition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetBundle {
    /// The workflow name.
    pub name: Name,
    /// The expected latest version.
    pub expected: VersionTag,
    /// The project files.
    pub bundle: BundleId,
    /// The git commit of the files.
    pub commit: Option<GitCommit>,
}

impl SetBundle {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { name, expected, bundle, commit } = self;
        if !state.bundles.contains_key(&bundle) {
            return Err(Rejection::NoSuchBundle { bundle });
        }
        let latest = state.workflows.get(&name).map(|it| (it.tag(), it.latest().1.definition));
        let found = latest.map(|(tag, _)| tag);
        if let Some((expected, current)) = VersionTag::mismatch(Some(expected), found) {
            return Err(Rejection::VersionMismatch { workflow: name, expected, current });
        }
        let Some((tag, id)) = latest else {
            return Err(Rejection::NoSuchWorkflow { workflow: name });
        };
        if *state.definition(id).bundle == Some(bundle) {
            describe(state, output, &name, commit, Vec::new());
            return Ok(Reply::WorkflowPut { tag, changed: false });
        }

        state.unregister_triggers(&name);
        let definition = state.take_latest_with_bundle(&name, id, bundle);
        let tag = add_version(state, output, &name, definition.id(), definition);
        describe(state, output, &name, commit, Vec::new());
        Ok(Reply::WorkflowPut { tag, changed: true })
    }
}
