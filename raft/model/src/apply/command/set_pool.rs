//! Set the size of a pool.

use serde::{Deserialize, Serialize};

use crate::state::State;
use crate::types::id::Name;
use crate::types::pool::Pool;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::version_tag::VersionTag;
use crate::types::workflow::POOL_SLOTS_MAX;

/// Creates or resizes a pool. Running tasks continue even if the pool shrinks below its usage; new
/// tasks then wait until enough have finished.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetPool {
    /// The pool name.
    pub name: Name,
    /// The new size; 0 to [`POOL_SLOTS_MAX`].
    pub slots: u32,
    /// The expected version: 0 if the pool must not exist, or `None` to skip the check.
    pub expected: Option<VersionTag>,
}

impl SetPool {
    pub(super) fn apply(self, state: &mut State) -> Result<Reply, Rejection> {
        let Self { name, slots, expected } = self;
        state.check_owner(&name)?;
        if slots > POOL_SLOTS_MAX {
            return Err(Rejection::BadPool { slots });
        }
        Pool::check_version(state.pools.get(&name), &name, expected)?;

        let changed = state.stamp();
        let pool = state.pools.entry(name).or_default();
        (pool.slots, pool.changed) = (slots, changed);
        pool.version = pool.version.saturating_add(1);
        Ok(Reply::SettingPut { tag: pool.tag(), changed: true })
    }
}
