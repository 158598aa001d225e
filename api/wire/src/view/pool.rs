//! Wire types for pools.

use quorate_model::{Name, Pool, RunId, State};
use serde::{Deserialize, Serialize};

use crate::time::Time;

/// A pool of slots shared by the tasks of all workflows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PoolView {
    /// Pool name.
    pub name: Name,
    /// Total number of slots.
    pub slots: u32,
    /// Number of slots in use. It can exceed `slots` if the pool was shrunk while tasks ran.
    pub taken: u32,
    /// Tasks that hold slots. Omitted in lists.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub held_by: Vec<HolderView>,
    /// Version of the pool's size, starting at 1. It is part of the `ETag`.
    #[serde(default)]
    pub version: u32,
    /// When the size was last set.
    pub updated_at: Time,
    /// Log index at which the size was last set.
    pub index: u64,
}

/// A running task that holds slots of a pool.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HolderView {
    /// Run ID.
    pub run: RunId,
    /// Task ID.
    pub task: Name,
    /// Number of slots held.
    pub slots: u32,
}

impl PoolView {
    /// Builds the summary for lists.
    pub fn brief(name: &Name, pool: &Pool) -> Self {
        Self {
            name: name.clone(),
            slots: pool.slots,
            taken: pool.taken,
            held_by: Vec::new(),
            version: pool.version,
            updated_at: Time(pool.changed.at),
            index: pool.changed.index.0,
        }
    }

    /// Builds the detailed view.
    pub fn full(state: &State, name: &Name, pool: &Pool) -> Self {
        let holder = |(&id, &slots)| {
            let task = state.task_definition(id).ok()?.id.clone();
            Some(HolderView { run: id.run, task, slots })
        };
        Self { held_by: pool.held.iter().filter_map(holder).collect(), ..Self::brief(name, pool) }
    }
}

/// The pool that was created or resized. A repeated request gets the same response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PoolAccepted {
    /// Pool name.
    pub name: Name,
    /// New number of slots.
    pub slots: u32,
}
