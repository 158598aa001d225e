//! Collect unused bundles.

use serde::{Deserialize, Serialize};

use crate::state::State;
use crate::types::bundle::BundleId;
use crate::types::id::UnixMs;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;

/// Removes bundles from the list, after which the nodes delete their bytes. Proposed by the leader.
///
/// Skips a bundle that is unknown, that a version or a live run uses, or that was uploaded or used
/// after the leader chose it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteBundles {
    /// The bundles to remove.
    pub ids: Vec<BundleId>,
    /// A bundle that was uploaded or used after this time is kept.
    pub unused_since: UnixMs,
}

impl DeleteBundles {
    pub(super) fn apply(self, state: &mut State) -> Result<Reply, Rejection> {
        let Self { ids, unused_since } = self;
        let in_use = state.bundles_in_use();
        for id in ids.iter().filter(|id| !in_use.contains(id)) {
            if state.bundles.get(id).is_some_and(|found| found.touched_at() <= unused_since) {
                state.bundles.0.remove(id);
            }
        }
        Ok(Reply::Done)
    }
}
