//! Records of injected faults and their outcomes.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use super::plan::{Fault, Kind, Planned};

/// Whether a fault took effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The fault took effect.
    Installed,
    /// The fault was not injected, for this reason.
    Skipped(String),
    /// The fault was attempted, but may have had no effect.
    Indeterminate(String),
}

/// The record of one fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FaultRecord {
    /// Time since the nemesis started.
    pub(super) at: Duration,
    pub(super) planned: Planned,
    pub(super) outcome: Outcome,
    /// Whether the fault hit the leader.
    pub(super) hit_leader: bool,
}

impl FaultRecord {
    /// Whether the fault may have moved a node's clock forward.
    pub(super) fn moved_clock_forward(&self) -> bool {
        matches!(self.planned.fault, Fault::ClockJump(_, 1.., _))
            && !matches!(self.outcome, Outcome::Skipped(_))
    }

    /// How far this fault can put the times in the log ahead of those in the ledger. They never go
    /// back after a forward jump. During a backward jump, a node can follow a peer's reading,
    /// which is only as exact as the round trip.
    pub(super) fn log_lead_ms(&self) -> u64 {
        let is_jump = matches!(self.planned.fault, Fault::ClockJump(..))
            && !matches!(self.outcome, Outcome::Skipped(_));
        match (self.moved_clock_forward(), is_jump) {
            (true, _) => u64::MAX,
            (false, true) => 10,
            (false, false) => 0,
        }
    }
}

impl fmt::Display for FaultRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Planned { fault, lasts } = self.planned;
        let leader = if self.hit_leader { " (leader)" } else { "" };
        write!(f, "{:>7.2} {fault} for {lasts:.1?}{leader}: ", self.at.as_secs_f64())?;
        match &self.outcome {
            Outcome::Installed => f.write_str("installed"),
            Outcome::Skipped(why) => write!(f, "skipped: {why}"),
            Outcome::Indeterminate(why) => write!(f, "indeterminate: {why}"),
        }
    }
}

/// How many faults of each kind were installed, skipped and indeterminate.
pub(super) fn tally(records: &[FaultRecord]) -> BTreeMap<Kind, [usize; 3]> {
    let mut tally: BTreeMap<Kind, [usize; 3]> = BTreeMap::new();
    for record in records {
        let column = match record.outcome {
            Outcome::Installed => 0,
            Outcome::Skipped(_) => 1,
            Outcome::Indeterminate(_) => 2,
        };
        tally.entry(record.planned.fault.kind()).or_default()[column] += 1;
    }
    tally
}
