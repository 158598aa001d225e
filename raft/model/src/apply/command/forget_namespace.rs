//! Complete the deletion of a namespace.

use serde::{Deserialize, Serialize};

use crate::state::State;
use crate::types::namespace::Namespace;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;

/// Frees the name of a deleted namespace. Proposed by the leader, once it has pruned the runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForgetNamespace {
    /// The command does nothing unless this namespace is being deleted.
    pub name: Namespace,
}

impl ForgetNamespace {
    pub(super) fn apply(self, state: &mut State) -> Result<Reply, Rejection> {
        state.deleted_namespaces.0.remove(&self.name);
        state.progress.0.retain(|workflow, _| !workflow.is_in(&self.name));
        Ok(Reply::Done)
    }
}
