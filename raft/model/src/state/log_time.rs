//! The log time, the jumps in it that retention does not count yet, and the resets that undid some.
//!
//! The leader writes an entry at least every [`CLOCK_TICK`]. A longer step of the log time is
//! therefore either an outage or a wrong clock, and the log cannot tell which. Deleted data does
//! not come back, so ages leave out the step until an operator has had a day to notice it.

use serde::{Deserialize, Serialize};

use crate::format::Feature;
use crate::state::State;
use crate::types::id::{DurationMs, LogIndex, UnixMs};
use crate::types::run::{Run, Trigger};
use crate::types::standing::Standing;
use crate::types::task::LogStamp;

/// The longest time for which a leader leaves the log without an entry.
pub const CLOCK_TICK: DurationMs = DurationMs(10 * 60_000);

/// The smallest correction of the log time. A repeated command therefore changes nothing.
pub const RESET_MIN: DurationMs = DurationMs(60_000);

/// The shortest step of the log time that is a jump.
const JUMP_MIN: DurationMs = DurationMs(15 * 60_000);

/// How long the cluster must run after a jump before retention counts it.
pub const RETENTION_WAIT: DurationMs = DurationMs(24 * 3_600_000);

/// The most jumps that are kept apart. Beyond that, the oldest waits as long as the next.
const JUMPS_MAX: usize = 32;

/// The most resets that are remembered.
const RESETS_MAX: usize = 16;

/// A recent jump of the log time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Jump {
    /// The entry that made the jump.
    index: LogIndex,
    /// The log time before it.
    from: UnixMs,
    by: DurationMs,
    /// When retention begins to count it.
    until: UnixMs,
}

/// A stretch of the log in which the time was ahead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Reset {
    /// Its first entry, as far as that is known.
    since: LogIndex,
    /// The entry that set the time back.
    until: LogIndex,
    /// The last time that is known to have been right.
    trusted: UnixMs,
    /// The corrected time.
    pub(crate) to: UnixMs,
}

impl Reset {
    /// Whether a run may have started before its date had come, or because of a run that did.
    pub(crate) fn voids(&self, date: UnixMs, created: LogStamp, is_triggered: bool) -> bool {
        (date > self.trusted || is_triggered)
            && created.index < self.until
            && (created.index >= self.since || created.at > self.to)
    }
}

impl State {
    /// Moves to the next log entry. Log time never goes back, even if the leader's clock does.
    pub(crate) fn advance(&mut self, index: LogIndex, proposed_at: UnixMs) {
        let by = proposed_at.since(self.now);
        if by >= RESET_MIN && self.now.0 > 0 && self.has(Feature::ClockJumps) {
            let until = proposed_at.after(RETENTION_WAIT);
            self.record(Jump { index, from: self.now, by, until });
        }
        let now = self.now.max(proposed_at);
        self.jumps.0.retain(|jump| jump.until > now);
        self.steps.0.retain(|step| step.until > now);
        self.deploys.0.drafts.retain(|_, draft| draft.expires > now);
        (self.now, self.applied) = (now, index);
    }

    fn record(&mut self, step: Jump) {
        self.steps.0.retain(|earlier| earlier.by > step.by);
        self.steps.0.push(step);
        if step.by < JUMP_MIN {
            return;
        }
        let jumps = &mut self.jumps.0;
        jumps.iter_mut().for_each(|jump| jump.until = jump.until.after(step.by));
        jumps.push(step);
        if jumps.len() > JUMPS_MAX {
            let oldest = jumps.remove(0);
            jumps[0].by.0 = jumps[0].by.0.saturating_add(oldest.by.0);
        }
    }

    /// Sets the log time back. The caller corrects the times that are stored in the state.
    pub(crate) fn set_time_back(&mut self, to: UnixMs) {
        let (since, trusted) = match self.jump_behind(self.now.since(to)) {
            Some(jump) => (jump.index, jump.from.min(to)),
            None => {
                let ahead = self.runs.values().filter(|run| run.created.at > to);
                (ahead.map(|run| run.created.index).min().unwrap_or(self.applied), to)
            }
        };
        if self.resets.len() == RESETS_MAX {
            self.resets.0.remove(0);
        }
        self.resets.0.push(Reset { since, until: self.applied, trusted, to });
        self.now = to;
        self.jumps.0.clear();
        self.steps.0.clear();
        self.idempotency.set_time_back(to);
    }

    /// Whether the log time is ahead of `time`, although it has made no such jump in the last day.
    /// It is then more likely that the clock which shows `time` has gone back.
    #[must_use]
    pub fn is_ahead_without_jump(&self, time: UnixMs) -> bool {
        let error = self.now.since(time);
        error >= RESET_MIN && self.jump_behind(error).is_none()
    }

    /// Returns the latest step, or the first of the latest jumps, that explains an error of the
    /// log time.
    fn jump_behind(&self, error: DurationMs) -> Option<&Jump> {
        // A clock that is ahead may also run a little fast.
        let mut left = error.0 - error.0 / 100;
        if error < JUMP_MIN {
            return self.steps.iter().rfind(|step| step.by.0 >= left);
        }
        self.jumps.iter().rfind(|jump| {
            left = left.saturating_sub(jump.by.0);
            left == 0
        })
    }

    /// Whether a run started early under a wrong clock. Such a run counts for no date.
    fn ran_early(&self, run: &Run) -> bool {
        let is_triggered = matches!(run.trigger, Trigger::Event { .. });
        self.resets.iter().any(|reset| reset.voids(run.logical_time, run.created, is_triggered))
    }

    /// Like [`Run::standing`], but also knows the runs that a wrong clock has started.
    #[must_use]
    pub fn standing(&self, run: &Run) -> Standing {
        let own = run.standing();
        if own.has_date() && self.ran_early(run) { Standing::Early } else { own }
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
