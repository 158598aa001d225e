//! Derives the cluster's time from the wall clocks of the voters.
//!
//! Runs and timeouts that fire an hour early cannot be undone, and a clock that is behind stops
//! every schedule. So no single clock decides:
//!
//! - The time stays within the range that a quorum of the clocks allows. With three clocks that is
//!   the middle one. With two of three, it is anything between them.
//! - Within that range, the time continues from its last value. After a start, it continues from a
//!   peer's time, or else from the log.
//! - A jump is accepted only after a quorum of the clocks has agreed on it for a while.

use std::time::Duration;

use quorate_model::{DurationMs, UnixMs};
use serde::{Deserialize, Serialize};

/// A change this large means that a clock was or is wrong.
const JUMP_MIN: DurationMs = DurationMs(60_000);

/// A node uses its own clock while that is this close to the cluster's time. Continuous NTP
/// corrections, and the error of a peer's reading, are smaller.
const OWN_WITHIN: DurationMs = DurationMs(1_000);

/// How far a right clock can be behind the log, whose leader used its own clock.
const BEHIND_LOG_MAX: DurationMs = DurationMs(2 * OWN_WITHIN.0);

/// How long one reading of the boot clock is reused. It costs more to read than the wall clock.
const BOOTTIME_MAX_AGE: DurationMs = DurationMs(10_000);

/// How long a clock jump must persist before it is accepted. This leaves time to fix the clock.
pub const CLOCK_JUMP_ACCEPTED_AFTER: Duration = Duration::from_secs(300);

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
    pub(crate) fn between(expected: UnixMs, shown: UnixMs) -> Option<Self> {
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

/// A node's report of its clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClockReading {
    /// The unfiltered wall-clock time.
    pub(crate) shown: UnixMs,
    /// The cluster's time, as the node sees it.
    pub(crate) followed: UnixMs,
}

/// A node's view of the time at one moment.
#[derive(Debug)]
pub(crate) struct Clocks {
    /// This node's wall clock.
    pub(crate) own: UnixMs,
    /// The wall clocks of the voters that are known, earliest first.
    pub(crate) shown: Vec<UnixMs>,
    pub(crate) voters: usize,
    /// The time that a peer follows, if a quorum has agreed on it.
    pub(crate) vouched: Option<UnixMs>,
    /// The time of the last entry.
    pub(crate) log: UnixMs,
}

impl Clocks {
    fn quorum(&self) -> usize {
        self.voters / 2 + 1
    }

    /// The clocks that may be right if only a minority is wrong. `None` without a quorum.
    fn plausible(&self) -> Option<&[UnixMs]> {
        self.shown.get(self.shown.len().checked_sub(self.quorum())?..self.quorum())
    }

    /// The plausible time that is closest to `guide`.
    fn closest_to(&self, guide: UnixMs) -> Option<UnixMs> {
        let plausible = self.plausible()?;
        let time = guide.max(*plausible.first()?).min(*plausible.last()?);
        Some(if time.0.abs_diff(self.own.0) <= OWN_WITHIN.0 { self.own } else { time })
    }

    /// The earliest plausible clock that is not behind the log, or else the latest.
    fn continuing_log(&self) -> Option<UnixMs> {
        let plausible = self.plausible()?;
        let continuing = plausible.iter().find(|shown| shown.after(BEHIND_LOG_MAX) > self.log);
        self.closest_to(*continuing.or_else(|| plausible.last())?)
    }

    fn agree_on(&self, time: UnixMs) -> bool {
        let close = self.shown.iter().filter(|&&shown| ClockJump::between(time, shown).is_none());
        close.count() >= self.quorum()
    }

    /// The time that a quorum of the clocks shows, if there is one.
    pub(crate) fn agreed(&self) -> Option<UnixMs> {
        self.closest_to(self.own).filter(|&time| self.agree_on(time))
    }
}

/// The cluster's time, as one node sees it.
#[derive(Debug, Default)]
pub(crate) struct WallClock {
    /// The last time that was followed, and the boot clock at that moment.
    anchor: Option<(UnixMs, Duration)>,
    /// Whether the anchor continues a time that a quorum agreed on. Otherwise it is a guess.
    is_agreed: bool,
    /// A jump that a quorum agrees on, and the boot clock when it began.
    pending: Option<(ClockJump, Duration)>,
}

impl WallClock {
    /// Returns the cluster's time, or `None` if the clocks of a quorum were never known.
    pub(crate) fn read(
        &mut self,
        clocks: &Clocks,
        boottime: impl FnOnce() -> Duration,
    ) -> Option<UnixMs> {
        let own = clocks.own;
        if let Some((base, _)) = self.anchor.filter(|_| self.is_agreed && self.pending.is_none())
            && base <= own
            && own.since(base) < BOOTTIME_MAX_AGE
            && clocks.plausible().is_some_and(|plausible| {
                plausible.iter().all(|shown| shown.0.abs_diff(own.0) <= OWN_WITHIN.0)
            })
        {
            return Some(own);
        }
        let boottime = boottime();
        if !self.is_agreed
            && let Some(time) = clocks.vouched.or_else(|| clocks.continuing_log())
        {
            self.anchor = Some((time, boottime));
            self.is_agreed = clocks.vouched.is_some() || clocks.agree_on(time);
        }
        let (base, since) = self.anchor?;
        let passed = boottime.saturating_sub(since).as_millis();
        let expected = base.after(DurationMs(u64::try_from(passed).unwrap_or(u64::MAX)));
        let time = clocks.closest_to(expected).unwrap_or(expected);
        if let Some(by) = ClockJump::between(expected, time) {
            let before = self.pending.filter(|(before, _)| before.is_close_to(by));
            let pending = before.unwrap_or((by, boottime));
            self.pending = clocks.agree_on(time).then_some(pending);
            if self.pending.is_none()
                || boottime.saturating_sub(pending.1) < CLOCK_JUMP_ACCEPTED_AFTER
            {
                return Some(expected);
            }
        }
        self.pending = None;
        // A new anchor on the same line would only add up rounding errors.
        if time != expected || time == own {
            self.anchor = Some((time, boottime));
        }
        Some(time)
    }

    /// Follows the time that a quorum shows, without the wait after a jump.
    pub(crate) fn accept(&mut self, clocks: &Clocks, boottime: Duration) {
        if let Some(time) = clocks.agreed() {
            *self = Self { anchor: Some((time, boottime)), is_agreed: true, pending: None };
        }
    }

    /// Whether the time continues one that a quorum agreed on.
    pub(crate) fn is_agreed(&self) -> bool {
        self.is_agreed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE_MS: u64 = 60_000;

    /// The true time at the start of each test, in minutes.
    const START: i64 = 100_000;

    /// One node's view of a cluster whose log ends at the start.
    struct Node {
        wall: WallClock,
        voters: usize,
        vouched: Option<i64>,
    }

    impl Node {
        fn among(voters: usize) -> Self {
            Self { wall: WallClock::default(), voters, vouched: None }
        }

        /// The error of the node's time at `minute`, given the errors of the known clocks. Its own
        /// is the first.
        fn error(&mut self, minute: u32, errors: &[i64]) -> Option<i64> {
            let now = START + i64::from(minute);
            let time = |minutes: i64| UnixMs(minutes.unsigned_abs() * MINUTE_MS);
            let mut shown: Vec<_> = errors.iter().map(|error| time(now + error)).collect();
            let (own, vouched) = (shown[0], self.vouched.map(|error| time(now + error)));
            shown.sort();
            let clocks = Clocks { own, shown, voters: self.voters, vouched, log: time(START) };
            let read = self.wall.read(&clocks, || Duration::from_secs(60) * minute)?;
            Some((read.0 / MINUTE_MS).cast_signed() - now)
        }

        fn errors(&mut self, minutes: std::ops::Range<u32>, errors: &[i64]) -> Vec<i64> {
            minutes.map(|minute| self.error(minute, errors).unwrap()).collect()
        }
    }

    #[test]
    fn a_single_node_ignores_a_brief_jump() {
        for by in [60, -60] {
            let mut node = Node::among(1);
            assert_eq!(node.errors(0..1, &[0]), [0]);
            assert_eq!(node.errors(1..4, &[by]), [0; 3]);
            assert_eq!(node.errors(4..12, &[0]), [0; 8]);
        }
    }

    #[test]
    fn a_lasting_jump_of_a_quorum_is_accepted_after_the_wait() {
        for by in [60, -60] {
            for (voters, errors) in [(1, vec![by]), (3, vec![by; 3]), (3, vec![0, by, by])] {
                let mut node = Node::among(voters);
                assert_eq!(node.errors(0..1, &vec![0; voters]), [0]);
                assert_eq!(node.errors(1..8, &errors), [0, 0, 0, 0, 0, by, by]);
            }
        }
    }

    #[test]
    fn a_second_jump_restarts_the_wait() {
        let mut node = Node::among(1);
        assert_eq!(node.errors(0..1, &[0]), [0]);
        assert_eq!(node.errors(1..5, &[120]), [0; 4]);
        assert_eq!(node.errors(5..11, &[1_440]), [0, 0, 0, 0, 0, 1_440]);
    }

    #[test]
    fn one_wrong_clock_is_never_followed() {
        for by in [480, -480] {
            for errors in [&[by, 0, 0][..], &[0, by, 0], &[by, 0], &[0, by], &[by], &[by, 2 * by]] {
                let mut node = Node::among(3);
                assert_eq!(node.errors(0..1, &[0, 0, 0]), [0]);
                assert_eq!(node.errors(1..20, errors), [0; 19], "{errors:?}");
            }
        }
    }

    #[test]
    fn after_a_start_the_clock_that_continues_the_log_is_followed() {
        for errors in [[480, 0], [0, 480], [-480, 0], [0, -480]] {
            let mut node = Node::among(3);
            assert_eq!(node.error(0, &errors[..1]), None, "no quorum is known");
            assert_eq!(node.errors(0..20, &errors), [0; 20], "{errors:?}");
        }
    }

    #[test]
    fn a_peer_that_kept_the_time_outweighs_an_old_log() {
        let mut node = Node { vouched: Some(0), ..Node::among(3) };
        assert_eq!(node.errors(600..620, &[-480, 0]), [0; 20]);
    }

    #[test]
    fn a_guess_gives_way_to_a_quorum_at_once() {
        let mut node = Node::among(3);
        assert_eq!(node.error(600, &[-480, 0]), Some(-480), "both clocks continue the log");
        assert_eq!(node.error(601, &[-480, 0, 0]), Some(0));
    }

    #[test]
    fn a_clock_that_is_slightly_behind_the_log_is_not_followed() {
        let (own, right) = (UnixMs(55_000), UnixMs(100_000));
        let clocks =
            Clocks { own, shown: vec![own, right], voters: 3, vouched: None, log: UnixMs(95_000) };
        assert_eq!(WallClock::default().read(&clocks, || Duration::ZERO), Some(right));
    }

    #[test]
    fn small_errors_are_outvoted_too() {
        let mut wall = WallClock::default();
        for (own, expected) in [(100_400, 100_400), (130_000, 100_020), (70_000, 100_000)] {
            let mut shown = [own, 100_000, 100_020].map(UnixMs).to_vec();
            shown.sort();
            let clocks =
                Clocks { own: UnixMs(own), shown, voters: 3, vouched: None, log: UnixMs(0) };
            assert_eq!(wall.read(&clocks, || Duration::ZERO), Some(UnixMs(expected)));
        }
    }
}
