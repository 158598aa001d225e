//! Retention settings, as a workflow file and a node's configuration give them.

use serde::{Deserialize, Serialize};

use crate::types::id::DurationMs;

/// The highest limit on the finished runs of one workflow. The leader scans them all periodically.
pub const RETAINED_RUNS_MAX: u32 = 1_000_000;

/// Limits on finished runs and their files. An unset limit is inherited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RetentionSpec {
    /// How long a run is kept after it ends.
    pub age: Option<DurationMs>,
    /// The most finished runs that a workflow keeps.
    pub runs: Option<u32>,
    /// How long logs are kept. Without a value here or in the cluster, `age` applies.
    pub log_age: Option<DurationMs>,
    /// How long artifacts are kept. Without a value here or in the cluster, `age` applies.
    pub artifact_age: Option<DurationMs>,
    /// The most bytes of logs and artifacts on one worker or node: those of one workflow in a
    /// workflow file, and those of all workflows in a node's settings.
    pub bytes: Option<u64>,
}

/// The retention settings of one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RetentionSettings {
    /// The limits for workflows that do not set their own.
    pub defaults: RetentionSpec,
    /// The longest age that a workflow can set.
    pub age_max: Option<DurationMs>,
    /// The most runs that a workflow can set.
    pub runs_max: Option<u32>,
}
