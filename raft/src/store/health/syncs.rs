//! How long syncs of the log take.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// How long the longest sync is remembered: a scrape or two.
const WINDOW: Duration = Duration::from_secs(60);

/// What syncs are counted by: half a millisecond, and so on twofold to a second. A good disk is
/// among the first, and one that takes longer than the last is of no use.
pub const SYNC_BOUNDS: [Duration; 12] = {
    let mut bounds = [Duration::ZERO; 12];
    let mut at = 0;
    while at < bounds.len() {
        bounds[at] = Duration::from_micros(500 << at);
        at += 1;
    }
    bounds
};

type Counts = [u64; SYNC_BOUNDS.len() + 1];

/// Syncs of the log since the node started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SyncTimes {
    /// How many took up to each of the [`SYNC_BOUNDS`] and longer than the one before; those that
    /// took longer than all stand last.
    pub counts: Counts,
    /// How long they took together.
    pub total: Duration,
    /// The longest of the last one to two minutes.
    pub longest: Duration,
}

#[derive(Debug, Default)]
pub(super) struct Syncs(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    counts: Counts,
    total: Duration,
    /// The longest of the window before, and of this one, which began then.
    before: Duration,
    longest: Duration,
    since: Option<Instant>,
}

impl Syncs {
    pub(super) fn note(&self, took: Duration) {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.turn(Instant::now());
        known.counts[SYNC_BOUNDS.partition_point(|bound| *bound < took)] += 1;
        known.total += took;
        known.longest = known.longest.max(took);
    }

    pub(super) fn read(&self) -> SyncTimes {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.turn(Instant::now());
        let longest = known.before.max(known.longest);
        SyncTimes { counts: known.counts, total: known.total, longest }
    }
}

impl Known {
    /// Begins a new window if this one is over.
    fn turn(&mut self, now: Instant) {
        let since = *self.since.get_or_insert(now);
        let age = now.saturating_duration_since(since);
        if age < WINDOW {
            return;
        }
        let longest = std::mem::take(&mut self.longest);
        self.before = if age < 2 * WINDOW { longest } else { Duration::ZERO };
        self.since = Some(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_is_forgotten_after_a_while() {
        let start = Instant::now();
        let slow = Duration::from_millis(700);
        let mut known = Known { longest: slow, since: Some(start), ..Known::default() };
        known.turn(start + WINDOW / 2);
        assert_eq!((known.before, known.longest), (Duration::ZERO, slow));
        known.turn(start + WINDOW);
        assert_eq!((known.before, known.longest), (slow, Duration::ZERO));
        known.turn(start + 3 * WINDOW);
        assert_eq!((known.before, known.longest), (Duration::ZERO, Duration::ZERO));
    }

    #[test]
    fn each_sync_is_counted_where_it_belongs() {
        let syncs = Syncs::default();
        for micros in [0, 500, 501, 1_024_000, 1_024_001] {
            syncs.note(Duration::from_micros(micros));
        }
        assert_eq!(syncs.read().counts, [2, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 1]);
    }
}
