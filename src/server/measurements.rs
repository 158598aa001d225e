//! The node's measurements of disks, distances and clocks, as the API and the monitors read them.

use std::time::Duration;

use quorate_api::backend::{Measurements, MemberMeasurements};
use quorate_raft::{Node, Vitals};

/// Reads the measurements. Members that do not answer are left out.
pub(crate) fn of(node: &Node) -> Measurements {
    let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
    let member = |Vitals { node, sync, round_trip, clock_offset_ms, .. }| {
        let (sync_us, round_trip_us) = (sync.map(micros), micros(round_trip?));
        Some((node, MemberMeasurements { sync_us, round_trip_us, clock_offset_ms }))
    };
    let members = node.vitals().into_iter().filter_map(member).collect();
    Measurements { members, log_time: node.log_time(), agreed_time: node.agreed_time() }
}
