//! Fsync latency metrics for the log.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// The window for the maximum latency: one or two scrape intervals.
const WINDOW: Duration = Duration::from_secs(60);

/// Histogram bucket bounds, doubling from 0.5 ms to about 1 s. A good disk is in the first buckets,
/// and one beyond the last is unusable.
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

/// Log fsync latencies since the node started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SyncTimes {
    /// The non-cumulative count for each bucket of [`SYNC_BOUNDS`], then the overflow count.
    pub counts: Counts,
    /// The sum of all latencies.
    pub total: Duration,
    /// The maximum latency in the last one to two minutes.
    pub longest: Duration,
}

#[derive(Debug, Default)]
pub(super) struct Syncs(Mutex<Known>);

#[derive(Clone, Copy, Debug, Default)]
struct Known {
    counts: Counts,
    total: Duration,
    /// The maximum of the previous window. `longest` and `since` describe the current window.
    before: Duration,
    longest: Duration,
    since: Option<Instant>,
    last: Duration,
    /// The start of the fsync in progress.
    pending: Option<Instant>,
}

impl Syncs {
    pub(super) fn note(&self, took: Duration) {
        let mut stats = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        stats.rotate(Instant::now());
        stats.counts[SYNC_BOUNDS.partition_point(|bound| *bound < took)] += 1;
        stats.total += took;
        stats.longest = stats.longest.max(took);
        (stats.last, stats.pending) = (took, None);
    }

    /// Records the start of an fsync, so that one which hangs is seen before it returns.
    pub(super) fn begin(&self, at: Instant) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).pending = Some(at);
    }

    /// The recent maximum, or the last latency if the log is idle.
    pub(super) fn recent(&self) -> Duration {
        let stats = self.current();
        stats.before.max(stats.longest).max(stats.last)
    }

    pub(super) fn read(&self) -> SyncTimes {
        let stats = self.current();
        let longest = stats.before.max(stats.longest);
        SyncTimes { counts: stats.counts, total: stats.total, longest }
    }

    /// A copy, so that reading changes no deadline.
    fn current(&self) -> Known {
        let mut stats = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        stats.rotate(Instant::now());
        stats.longest = stats.longest.max(stats.pending.map(|at| at.elapsed()).unwrap_or_default());
        stats
    }
}

impl Known {
    /// Starts a new window if the current one has expired.
    fn rotate(&mut self, now: Instant) {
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
    fn maximum_expires_after_two_windows() {
        let start = Instant::now();
        let slow = Duration::from_millis(700);
        let mut stats = Known { longest: slow, since: Some(start), ..Known::default() };
        stats.rotate(start + WINDOW / 2);
        assert_eq!((stats.before, stats.longest), (Duration::ZERO, slow));
        stats.rotate(start + WINDOW);
        assert_eq!((stats.before, stats.longest), (slow, Duration::ZERO));
        stats.rotate(start + 3 * WINDOW);
        assert_eq!((stats.before, stats.longest), (Duration::ZERO, Duration::ZERO));
    }

    #[tokio::test(start_paused = true)]
    async fn a_sync_that_hangs_counts_before_it_returns() {
        let syncs = Syncs::default();
        syncs.begin(Instant::now());
        tokio::time::sleep(3 * WINDOW).await;
        assert_eq!((syncs.recent(), syncs.read().longest), (3 * WINDOW, 3 * WINDOW));
    }

    #[test]
    fn counts_each_sync_in_its_bucket() {
        let syncs = Syncs::default();
        for micros in [0, 500, 501, 1_024_000, 1_024_001] {
            syncs.note(Duration::from_micros(micros));
        }
        assert_eq!(syncs.read().counts, [2, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 1]);
    }
}
