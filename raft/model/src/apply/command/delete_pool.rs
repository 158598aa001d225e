//! Delete a pool.

use serde::{Deserialize, Serialize};

use crate::state::State;
use crate::types::id::Name;
use crate::types::pool::Pool;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::version_tag::VersionTag;

/// Deletes an unused pool. Tasks that need it wait until it is created again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletePool {
    /// Must exist with all slots free. Otherwise a new pool with this name would reuse held slots.
    pub name: Name,
    /// The expected version, or `None` to skip the check.
    pub expected: Option<VersionTag>,
}

impl DeletePool {
    pub(super) fn apply(self, state: &mut State) -> Result<Reply, Rejection> {
        let Self { name, expected } = self;
        let Some(pool) = state.pools.get(&name) else {
            return Err(Rejection::NoSuchPool { pool: name });
        };
        Pool::check_version(Some(pool), &name, expected)?;
        if !pool.held.is_empty() {
            return Err(Rejection::PoolInUse { pool: name });
        }

        state.pools.remove(&name);
        Ok(Reply::Done)
    }
}
