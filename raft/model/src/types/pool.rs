//! Pools: slots that tasks of all workflows share.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::types::id::{Name, TaskId};
use crate::types::rejection::Rejection;
use crate::types::task::LogStamp;
use crate::types::version_tag::VersionTag;
use crate::types::workflow::PoolShare;

/// Slots that tasks of all workflows share. A task runs only while it holds the slots it needs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Pool {
    /// The size of the pool. At 0, no task that needs the pool starts.
    pub slots: u32,
    /// The number of slots in use. Can exceed `slots` if the pool shrank while tasks were running.
    pub taken: u32,
    /// The running tasks and the number of slots that each holds.
    pub held: BTreeMap<TaskId, u32>,
    /// Starts at 1 and increases each time the pool is set.
    pub version: u32,
    /// When the pool was last set.
    pub changed: LogStamp,
}

impl Pool {
    /// Whether the pool has enough free slots for `share`.
    #[must_use]
    pub fn has_room_for(&self, share: &PoolShare) -> bool {
        self.taken.saturating_add(share.slots) <= self.slots
    }

    /// Returns the version tag for optimistic concurrency control.
    #[must_use]
    pub fn tag(&self) -> VersionTag {
        VersionTag::new(self.version, self.changed.index)
    }

    /// Rejects a change if the caller expected a different version of the pool.
    pub(crate) fn check_version(
        found: Option<&Self>,
        name: &Name,
        expected: Option<VersionTag>,
    ) -> Result<(), Rejection> {
        match VersionTag::mismatch(expected, found.map(Self::tag)) {
            Some((expected, current)) => {
                Err(Rejection::PoolMismatch { pool: name.clone(), expected, current })
            }
            None => Ok(()),
        }
    }

    pub(crate) fn take(&mut self, task: TaskId, slots: u32) {
        self.held.insert(task, slots);
        self.taken = self.taken.saturating_add(slots);
    }

    pub(crate) fn release(&mut self, task: TaskId) {
        let slots = self.held.remove(&task).unwrap_or_default();
        self.taken = self.taken.saturating_sub(slots);
    }
}
