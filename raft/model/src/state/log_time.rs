//! The log time, and the jumps in it that retention does not count yet.
//!
//! The leader writes an entry at least every [`CLOCK_TICK`]. A longer step of the log time is
//! therefore either an outage or a wrong clock, and the log cannot tell which. Deleted data does
//! not come back, so ages leave out the step until an operator has had a day to notice it.

use serde::{Deserialize, Serialize};

use crate::format::FormatVersion;
use crate::state::State;
use crate::types::id::{DurationMs, LogIndex, UnixMs};

/// The longest time for which a leader leaves the log without an entry.
pub const CLOCK_TICK: DurationMs = DurationMs(10 * 60_000);

/// The shortest step of the log time that is a jump.
const JUMP_MIN: DurationMs = DurationMs(15 * 60_000);

/// How long the cluster must run after a jump before retention counts it.
pub const RETENTION_WAIT: DurationMs = DurationMs(24 * 3_600_000);

/// The most jumps that are kept apart. Beyond that, the oldest waits as long as the next.
const JUMPS_MAX: usize = 32;

/// A recent jump of the log time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Jump {
    by: DurationMs,
    /// When retention begins to count it.
    until: UnixMs,
}

impl State {
    /// Moves to the next log entry. Log time never goes back, even if the leader's clock does.
    pub(crate) fn advance(&mut self, index: LogIndex, proposed_at: UnixMs) {
        if let Some(by) = self.jump_to(proposed_at)
            && self.cluster_version() >= FormatVersion::V4
        {
            let jumps = &mut self.jumps.0;
            jumps.iter_mut().for_each(|jump| jump.until = jump.until.after(by));
            jumps.push(Jump { by, until: proposed_at.after(RETENTION_WAIT) });
            if jumps.len() > JUMPS_MAX {
                let oldest = jumps.remove(0);
                jumps[0].by.0 = jumps[0].by.0.saturating_add(oldest.by.0);
            }
        }
        let now = self.now.max(proposed_at);
        self.jumps.0.retain(|jump| jump.until > now);
        (self.now, self.applied) = (now, index);
    }

    /// Sets the log time back. The caller corrects the times that are stored in the state.
    pub(crate) fn set_time_back(&mut self, to: UnixMs) {
        self.now = to;
        self.jumps.0.clear();
        self.idempotency.set_time_back(to);
    }

    /// Returns the time up to which retention measures ages: `now`, less the recent jumps.
    #[must_use]
    pub fn retention_time(&self, now: UnixMs) -> UnixMs {
        let now = if self.jump_to(now).is_some() { self.now } else { now };
        let waiting = self.jumps.iter().filter(|jump| jump.until > now);
        UnixMs(waiting.fold(now.0, |time, jump| time.saturating_sub(jump.by.0)))
    }

    /// Returns when retention will count the latest jump, if it does not yet.
    #[must_use]
    pub fn retention_waits_until(&self) -> Option<UnixMs> {
        self.jumps.last().map(|jump| jump.until)
    }

    fn jump_to(&self, time: UnixMs) -> Option<DurationMs> {
        Some(time.since(self.now)).filter(|step| *step >= JUMP_MIN && self.now.0 > 0)
    }
}
