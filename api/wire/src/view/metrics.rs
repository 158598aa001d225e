//! Wire type for samples of node metrics.

use serde::{Deserialize, Serialize};

use crate::cluster::MetricsSample;
use crate::time::Time;

/// Health metrics of the responding node over one sampling interval.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MetricsSampleView {
    /// Start of the interval.
    pub at: Time,
    /// Node ID of the known leader at the end of the interval.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<u64>,
    /// Raft term at the end of the interval.
    pub term: u64,
    /// Whether a quorum was available during the whole interval.
    pub quorate: bool,
    /// Longest fsync of the log, in milliseconds.
    pub sync_max_ms: u64,
    /// Longest time that a task had waited for a worker, in milliseconds.
    pub wait_max_ms: u64,
    /// Longest time that a schedule was overdue, in milliseconds.
    pub late_max_ms: u64,
    /// Shortest remaining worker lease, in milliseconds. Only the leader reports it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease_min_ms: Option<u64>,
}

impl From<MetricsSample> for MetricsSampleView {
    fn from(vital: MetricsSample) -> Self {
        let MetricsSample { at, leader, term, quorate, sync_max, wait_max, late_max, lease_min } =
            vital;
        Self {
            at: Time(at),
            leader,
            term,
            quorate,
            sync_max_ms: sync_max.0,
            wait_max_ms: wait_max.0,
            late_max_ms: late_max.0,
            lease_min_ms: lease_min.map(|left| left.0),
        }
    }
}
