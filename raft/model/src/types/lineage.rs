//! How far the export of lineage has come.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use crate::types::id::{LogIndex, RunId};

/// The events that have not been exported. The runs themselves hold them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LineageBacklog {
    /// The events up to this entry have been delivered.
    pub position: LogIndex,
    /// The runs that have left the state with later events, each with the entry of its last change.
    pub archived: VecDeque<(LogIndex, RunId)>,
    /// How many runs were dropped.
    pub dropped: u64,
}
