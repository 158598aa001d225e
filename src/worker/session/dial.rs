//! Server selection and reconnect backoff.

use std::time::Duration;

use quorate_raft::platform;
use tokio::time::Instant;

/// The first delay after a failure. Elections take longer than this.
const PAUSE_MIN: Duration = Duration::from_millis(20);

/// The longest delay, so that many workers do not overload a cluster that is down.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// How long a worker fails to connect before it logs that, and the time until it logs again.
const REPORT_AFTER: Duration = Duration::from_secs(2);
const REPORT_EVERY: Duration = Duration::from_secs(30);

/// Tries servers round robin with exponential backoff, but prefers a leader hint.
#[derive(Debug)]
pub(super) struct Dial {
    hint: Option<String>,
    /// Whether a hint was followed since the last delay.
    has_followed: bool,
    next: usize,
    pause: Duration,
    /// When a failure is logged next. `None` until the first failure.
    report_at: Option<Instant>,
}

impl Default for Dial {
    fn default() -> Self {
        Self { hint: None, has_followed: false, next: 0, pause: PAUSE_MIN, report_at: None }
    }
}

impl Dial {
    /// Returns the server to try, or `None` if there are no servers.
    pub(super) fn next(&mut self, addresses: &[String]) -> Option<String> {
        self.hint.take().or_else(|| {
            let address = addresses.get(self.next % addresses.len().max(1));
            self.next += 1;
            address.cloned()
        })
    }

    /// Records a leader hint and returns whether to follow it immediately. Only one hint per delay
    /// is, because two servers may point at each other.
    pub(super) fn follow(&mut self, leader: &str) -> bool {
        self.hint = Some(leader.to_owned());
        !std::mem::replace(&mut self.has_followed, true)
    }

    /// Returns the delay before the next try.
    pub(super) fn pause(&mut self) -> Duration {
        self.has_followed = false;
        let pause = self.pause;
        // Grow by 1.5, so that a new leader is noticed at most a third of the elapsed time late.
        self.pause = (pause + pause / 2).min(PAUSE_MAX);
        // Jitter between 50% and 100%, so that workers do not reconnect together.
        let random = u32::try_from(platform::random() % 1_000).unwrap_or(0);
        pause / 2 + pause / 2 * random / 1_000
    }

    /// Logs a failure to connect, at a moderate rate.
    pub(super) fn report(&mut self, address: &str, reason: &str) {
        let now = Instant::now();
        if *self.report_at.get_or_insert(now + REPORT_AFTER) <= now {
            tracing::info!(address, reason, "waiting for a server");
            self.report_at = Some(now + REPORT_EVERY);
        }
    }

    /// Resets the backoff after a leader was found.
    pub(super) fn reset(&mut self) {
        *self = Self { next: self.next, ..Self::default() };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rotates_through_servers_and_prefers_a_hint() {
        let servers = ["a".to_owned(), "b".to_owned()];
        let mut dial = Dial::default();
        assert_eq!(dial.next(&servers).unwrap(), "a");
        assert!(dial.follow("c"));
        assert_eq!(dial.next(&servers).unwrap(), "c");
        assert_eq!(dial.next(&servers).unwrap(), "b");
        assert_eq!(dial.next(&servers).unwrap(), "a");
        assert_eq!(dial.next(&[]), None);
    }

    #[test]
    fn servers_that_name_each_other_are_asked_with_pauses() {
        let mut dial = Dial::default();
        assert!(dial.follow("a"));
        assert!(!dial.follow("b"));
        dial.pause();
        assert!(dial.follow("a"));
    }

    #[test]
    fn pauses_grow_from_20_ms_to_a_second_and_start_over() {
        let mut dial = Dial::default();
        let first = dial.pause();
        assert!((PAUSE_MIN / 2..=PAUSE_MIN).contains(&first), "{first:?}");
        let last = std::iter::repeat_with(|| dial.pause()).take(20).last().unwrap();
        assert!((PAUSE_MAX / 2..=PAUSE_MAX).contains(&last), "{last:?}");
        dial.reset();
        assert!(dial.pause() <= PAUSE_MIN);
    }
}
