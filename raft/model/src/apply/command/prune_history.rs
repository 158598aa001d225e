//! Delete finished runs from the history.

use serde::{Deserialize, Serialize};

use crate::apply::output::Output;
use crate::types::id::RunId;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;

/// Permanently deletes finished runs, as selected by the leader's retention policy. Runs that are
/// not in the history are ignored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PruneHistory {
    /// Finished runs.
    pub runs: Vec<RunId>,
}

impl PruneHistory {
    pub(super) fn apply(self, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { runs } = self;
        output.pruned.extend(runs);
        Ok(Reply::Done)
    }
}
