//! Record a node's retention settings.

use serde::{Deserialize, Serialize};

use crate::state::State;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::workflow::RetentionSettings;

/// Records the retention settings that a node started with, so that every leader respects them,
/// even while that node is down. The default settings remove the record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetRetention {
    /// The node's id.
    pub node: u64,
    /// The node's settings.
    pub settings: RetentionSettings,
}

impl SetRetention {
    pub(super) fn apply(self, state: &mut State) -> Result<Reply, Rejection> {
        let Self { node, settings } = self;
        if settings == RetentionSettings::default() {
            state.retention.0.remove(&node);
        } else {
            state.retention.0.insert(node, settings);
        }
        Ok(Reply::Done)
    }
}
