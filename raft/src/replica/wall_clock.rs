//! Filters jumps out of the wall clock.
//!
//! Runs and timeouts that fire an hour early cannot be undone. And if time stood still after the
//! clock was set back, no timer would fire until it caught up. So a jump is accepted only after it
//! has persisted for a while, and never while a majority of the voters contradicts it.

use std::time::Duration;

use quorate_model::{DurationMs, UnixMs};
use serde::{Deserialize, Serialize};

/// A change this large means that the clock was or is wrong. Continuous NTP corrections are below
/// a second.
const JUMP_MIN: DurationMs = DurationMs(60_000);

/// How long one reading of the boot clock is reused. It costs more to read than the wall clock.
const BOOTTIME_MAX_AGE: DurationMs = DurationMs(10_000);

/// How long a clock jump must persist before it is accepted. This leaves time to fix the clock.
pub const CLOCK_JUMP_ACCEPTED_AFTER: Duration = Duration::from_secs(300);

/// The fewest voters among which a majority can contradict one node.
const VOTERS_MIN: usize = 3;

/// How far a wall clock has jumped from the expected time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockJump {
    /// The clock is ahead by this much.
    On(DurationMs),
    /// The clock is behind by this much.
    Back(DurationMs),
}

impl ClockJump {
    /// The difference between the expected and the shown time, if it is large enough to be a jump.
    fn between(expected: UnixMs, shown: UnixMs) -> Option<Self> {
        let (on, back) = (shown.since(expected), expected.since(shown));
        match on.max(back) {
            off if off < JUMP_MIN => None,
            _ if on > back => Some(Self::On(on)),
            _ => Some(Self::Back(back)),
        }
    }

    /// Whether two jumps have the same direction and about the same size.
    fn is_close_to(self, other: Self) -> bool {
        match (self, other) {
            (Self::On(one), Self::On(other)) | (Self::Back(one), Self::Back(other)) => {
                one.0.abs_diff(other.0) < JUMP_MIN.0
            }
            (Self::On(_), Self::Back(_)) | (Self::Back(_), Self::On(_)) => false,
        }
    }
}

/// A wall clock with jumps filtered out.
#[derive(Debug)]
pub(crate) struct WallClock {
    /// The last trusted wall-clock time, and the boot clock at that moment.
    anchor: (UnixMs, Duration),
    /// The jump from that anchor, if there is one.
    pending: Option<PendingJump>,
}

/// A jump that is not accepted yet.
#[derive(Clone, Copy, Debug)]
struct PendingJump {
    since: Duration,
    by: ClockJump,
    /// A majority of the voters shows another time. The jump is then not accepted until they
    /// agree, or until there are too few voters for a majority.
    is_contradicted: bool,
}

/// A node's report of its clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClockReading {
    /// The unfiltered wall-clock time.
    pub(crate) shown: UnixMs,
    /// The filtered time, which the node uses.
    pub(crate) followed: UnixMs,
}

impl WallClock {
    /// Creates a filter that trusts the given time.
    pub(crate) fn new(wall: UnixMs, boottime: Duration) -> Self {
        Self { anchor: (wall, boottime), pending: None }
    }

    /// Returns `wall` or, while a jump is not accepted, the time expected without the jump.
    pub(crate) fn read(&mut self, wall: UnixMs, boottime: impl FnOnce() -> Duration) -> UnixMs {
        let (base, since) = self.anchor;
        if self.pending.is_none() && base <= wall && wall.since(base) < BOOTTIME_MAX_AGE {
            return wall;
        }
        let boottime = boottime();
        let passed = boottime.saturating_sub(since).as_millis();
        let expected = base.after(DurationMs(u64::try_from(passed).unwrap_or(u64::MAX)));
        if let Some(by) = ClockJump::between(expected, wall) {
            let pending = match self.pending {
                Some(pending) if pending.by.is_close_to(by) => pending,
                // The clock was set again, so the waiting period restarts.
                Some(pending) => PendingJump { since: boottime, by, ..pending },
                None => PendingJump { since: boottime, by, is_contradicted: false },
            };
            self.pending = Some(pending);
            if pending.is_contradicted
                || boottime.saturating_sub(pending.since) < CLOCK_JUMP_ACCEPTED_AFTER
            {
                return expected;
            }
        }
        *self = Self::new(wall, boottime);
        wall
    }

    /// The jump that is currently being ignored, if any.
    pub(crate) fn jump(&self) -> Option<ClockJump> {
        self.pending.map(|pending| pending.by)
    }

    /// Checks this clock against the readings of peers. `voters` includes this node. Returns
    /// whether the clock was newly found to be wrong.
    pub(crate) fn compare(
        &mut self,
        wall: UnixMs,
        boottime: Duration,
        others: &[ClockReading],
        voters: usize,
    ) -> bool {
        let is_majority = |count: usize| count > voters / 2;
        let alike = |one: UnixMs, other: UnixMs| ClockJump::between(one, other).is_none();
        let show = |time: UnixMs| others.iter().filter(|other| alike(time, other.shown)).count();
        let follow = others.iter().filter(|other| alike(wall, other.followed)).count();
        if is_majority(follow + 1) && follow > 0 {
            // The clock was corrected, or was never wrong.
            if self.pending.is_some() {
                *self = Self::new(wall, boottime);
            }
            return false;
        }
        let majority =
            others.iter().map(|other| other.shown).find(|&shown| is_majority(show(shown)));
        if let Some((majority, by)) =
            majority.and_then(|majority| Some((majority, ClockJump::between(majority, wall)?)))
        {
            let was_known = self.pending.is_some_and(|pending| pending.is_contradicted);
            let pending = PendingJump { since: boottime, by, is_contradicted: true };
            *self = Self { anchor: (majority, boottime), pending: Some(pending) };
            return !was_known;
        }
        // If a majority agrees, or none is possible, only the waiting period remains.
        if let Some(pending) = &mut self.pending
            && (is_majority(show(wall) + 1) || voters < VOTERS_MIN)
        {
            pending.is_contradicted = false;
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);
    const MINUTE_MS: u64 = 60_000;

    #[test]
    fn a_brief_forward_jump_is_ignored() {
        let mut wall = WallClock::new(UnixMs(0), MINUTE);
        assert_eq!(wall.read(UnixMs(MINUTE_MS), || 2 * MINUTE), UnixMs(MINUTE_MS));
        assert_eq!(wall.jump(), None);
        assert_eq!(wall.read(UnixMs(62 * MINUTE_MS), || 3 * MINUTE), UnixMs(2 * MINUTE_MS));
        assert_eq!(wall.jump(), Some(ClockJump::On(DurationMs(60 * MINUTE_MS))));
        assert_eq!(wall.read(UnixMs(62 * MINUTE_MS), || 3 * MINUTE), UnixMs(2 * MINUTE_MS));
        assert_eq!(wall.read(UnixMs(3 * MINUTE_MS), || 4 * MINUTE), UnixMs(3 * MINUTE_MS));
    }

    #[test]
    fn a_lasting_forward_jump_is_accepted_after_the_waiting_period() {
        let mut wall = WallClock::new(UnixMs(0), MINUTE);
        let read =
            |minutes| wall.read(UnixMs((60 + u64::from(minutes)) * MINUTE_MS), || minutes * MINUTE);
        let read: Vec<u64> = (2..=8_u32).map(read).map(|time| time.0 / MINUTE_MS).collect();
        assert_eq!(read, [1, 2, 3, 4, 5, 67, 68]);
    }

    #[test]
    fn a_second_jump_restarts_the_waiting_period() {
        let mut wall = WallClock::new(UnixMs(0), MINUTE);
        let mut read = |shown: u64, minutes: u32| {
            wall.read(UnixMs(shown * MINUTE_MS), || minutes * MINUTE).0 / MINUTE_MS
        };
        assert_eq!((read(120, 2), read(123, 5)), (1, 4));
        let tomorrow = 24 * 60;
        assert_eq!((read(tomorrow + 5, 6), read(tomorrow + 8, 9)), (5, 8));
        assert_eq!(read(tomorrow + 10, 11), tomorrow + 10);
    }

    #[test]
    fn a_brief_backward_jump_does_not_stall_time() {
        let mut wall = WallClock::new(UnixMs(60 * MINUTE_MS), MINUTE);
        let mut read = |shown: u64, minutes: u32| {
            let time = wall.read(UnixMs(shown * MINUTE_MS), || minutes * MINUTE);
            (time.0 / MINUTE_MS, wall.jump())
        };
        assert_eq!(read(59, 3), (62, Some(ClockJump::Back(DurationMs(3 * MINUTE_MS)))));
        // The clock is back at the anchor's time, but it is still wrong.
        assert_eq!(read(60, 4), (63, Some(ClockJump::Back(DurationMs(3 * MINUTE_MS)))));
        assert_eq!(read(64, 5), (64, None), "the clock was corrected");
    }

    #[test]
    fn a_lasting_backward_jump_is_accepted_after_the_waiting_period() {
        let mut wall = WallClock::new(UnixMs(60 * MINUTE_MS), MINUTE);
        let read = |minutes| wall.read(UnixMs(u64::from(minutes) * MINUTE_MS), || minutes * MINUTE);
        let read: Vec<u64> = (2..=8_u32).map(read).map(|time| time.0 / MINUTE_MS).collect();
        assert_eq!(read, [61, 62, 63, 64, 65, 7, 8]);
    }

    #[test]
    fn small_corrections_are_followed() {
        let mut wall = WallClock::new(UnixMs(60 * MINUTE_MS), MINUTE);
        let shown = UnixMs(61 * MINUTE_MS - 500);
        assert_eq!((wall.read(shown, || 2 * MINUTE), wall.jump()), (shown, None));
    }

    const HOUR: u64 = 60 * MINUTE_MS;

    fn both(time: u64) -> ClockReading {
        ClockReading { shown: UnixMs(time), followed: UnixMs(time) }
    }

    #[test]
    fn a_clock_that_the_majority_contradicts_is_never_accepted() {
        let mut wall = WallClock::new(UnixMs(5 * HOUR), MINUTE);
        let (right, wrong) = (both(2 * HOUR), both(5 * HOUR));
        assert!(!wall.compare(UnixMs(5 * HOUR), MINUTE, &[right], 3), "one against one");
        assert!(!wall.compare(UnixMs(5 * HOUR), MINUTE, &[right, wrong], 3), "two against one");
        assert_eq!(wall.jump(), None);
        assert!(wall.compare(UnixMs(5 * HOUR), MINUTE, &[right, right], 3));
        assert!(!wall.compare(UnixMs(5 * HOUR), MINUTE, &[right, right], 3), "already known");
        for minutes in 1..60 {
            // One peer is unreachable, so there is no majority.
            let passed = u64::from(minutes) * MINUTE_MS;
            let shown = UnixMs(5 * HOUR + passed);
            let boottime = (minutes + 1) * MINUTE;
            assert!(!wall.compare(shown, boottime, &[both(2 * HOUR + passed)], 3));
            assert_eq!(wall.read(shown, || boottime), UnixMs(2 * HOUR + passed));
            assert_eq!(wall.jump(), Some(ClockJump::On(DurationMs(3 * HOUR))));
        }
        let right = UnixMs(3 * HOUR);
        assert_eq!(wall.read(right, || 61 * MINUTE), right, "the clock was corrected");
    }

    #[test]
    fn a_jump_to_the_majoritys_time_is_accepted_at_once() {
        let mut wall = WallClock::new(UnixMs(5 * HOUR), MINUTE);
        let shown = UnixMs(2 * HOUR);
        assert_eq!(wall.read(shown, || MINUTE), UnixMs(5 * HOUR), "the clock jumped back");
        wall.compare(shown, MINUTE, &[both(2 * HOUR), both(2 * HOUR)], 3);
        assert_eq!((wall.read(shown, || MINUTE), wall.jump()), (shown, None));
    }

    #[test]
    fn a_jump_of_all_clocks_is_accepted_only_after_the_waiting_period() {
        let mut wall = WallClock::new(UnixMs(2 * HOUR), Duration::ZERO);
        for minutes in 0..5 {
            let passed = u64::from(minutes) * MINUTE_MS;
            let shown = UnixMs(5 * HOUR + passed);
            let other = ClockReading { shown, followed: UnixMs(2 * HOUR + passed) };
            let boottime = minutes * MINUTE;
            assert_eq!(wall.read(shown, || boottime), other.followed);
            assert!(!wall.compare(shown, boottime, &[other, other], 3));
        }
        let shown = UnixMs(5 * HOUR + 5 * MINUTE_MS);
        assert_eq!(wall.read(shown, || 5 * MINUTE), shown);
    }
}
