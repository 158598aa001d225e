//! The wire type of the demand for workers.

use quorate_model::plan::Demand;
use serde::{Deserialize, Serialize};

/// The need for ephemeral workers of one description.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct DemandView {
    /// Number of workers that should exist: the busy ones, and those that tasks would start on now.
    pub workers: usize,
    /// Number of ephemeral workers with exactly these labels that run tasks or are leaving.
    pub busy: usize,
    /// Number of ready tasks that would fit such a worker, but wait for something else, such as a
    /// pool, a quota or `max`.
    pub blocked: usize,
    /// Number of ready tasks that match such a worker, but request more CPU or memory than it has.
    pub too_large: usize,
}

impl From<Demand> for DemandView {
    fn from(Demand { workers, busy, blocked, too_large }: Demand) -> Self {
        Self { workers, busy, blocked, too_large }
    }
}
