//! Allocate the id of a new node.

use serde::{Deserialize, Serialize};

use crate::state::State;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;

/// Allocates an id for a joining node. Ids are never reused: a node that returns with an empty disk
/// has forgotten its votes, and under its old id could help elect a second leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MintNodeId {}

impl MintNodeId {
    pub(super) fn apply(self, state: &mut State) -> Result<Reply, Rejection> {
        let Self {} = self;
        Ok(Reply::Minted { id: state.allocate_id() })
    }
}
