//! The leader's side of worker leases, which decides when a worker is lost.
//!
//! It reads only the leader's monotonic clock and compares only durations. A lease expires on the
//! worker before it expires here: the worker counts from when it *sent* a renewal, while the leader
//! counts from when it *received* that renewal and adds the margins below.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_model::{DurationMs, Epoch, WorkerId};
use tokio::time::Instant;

/// How much slower a worker's clock may run than the leader's, in percent.
pub(super) const DRIFT_PERCENT: u32 = 1;

/// The minimum time allowed for the kernel to complete a SIGKILL, which was measured at 4 ms.
const KILL_MARGIN_MIN: Duration = Duration::from_millis(500);

/// The maximum of that margin, for long leases.
const KILL_MARGIN_MAX: Duration = Duration::from_secs(2);

/// The lease of every live worker.
#[derive(Debug, Default)]
pub(super) struct Leases {
    heard: BTreeMap<WorkerId, Lease>,
}

#[derive(Clone, Copy, Debug)]
struct Lease {
    epoch: Epoch,
    span: Duration,
    heard_at: Instant,
    /// The lease's end is being proposed. No renewal is granted from then on, because it would
    /// outlast that entry.
    ending: bool,
}

impl Lease {
    fn ends_at(&self) -> Instant {
        let margin = (self.span / 5).clamp(KILL_MARGIN_MIN, KILL_MARGIN_MAX);
        self.heard_at + self.span * (100 + DRIFT_PERCENT) / 100 + margin
    }
}

impl Leases {
    /// Starts a full lease for each live worker that is not yet tracked. These are workers from
    /// before this term, whose last renewal is unknown, and workers whose registration was
    /// committed after the proposer had stopped waiting.
    pub(super) fn take_over(&mut self, live: &[(WorkerId, Epoch, DurationMs)], now: Instant) {
        for &(worker, epoch, span) in live {
            if self.heard.get(&worker).is_none_or(|known| known.epoch < epoch) {
                self.begin(worker, epoch, span, now);
            }
        }
    }

    /// Starts the lease of a newly registered worker.
    pub(super) fn begin(&mut self, worker: WorkerId, epoch: Epoch, span: DurationMs, now: Instant) {
        let span = Duration::from_millis(span.0);
        self.heard.insert(worker, Lease { epoch, span, heard_at: now, ending: false });
    }

    /// Grants a renewal that was received at `received_at`, unless the lease is ending.
    pub(super) fn renew(&mut self, worker: WorkerId, epoch: Epoch, received_at: Instant) -> bool {
        match self.heard.get_mut(&worker) {
            Some(lease) if lease.epoch == epoch && !lease.ending => {
                lease.heard_at = lease.heard_at.max(received_at);
                true
            }
            Some(_) | None => false,
        }
    }

    /// Marks expired leases as ending and returns them.
    pub(super) fn take_due(&mut self, now: Instant) -> Vec<(WorkerId, Epoch)> {
        let due = self.heard.iter_mut().filter(|(_, lease)| lease.ends_at() <= now);
        due.map(|(&worker, lease)| {
            lease.ending = true;
            (worker, lease.epoch)
        })
        .collect()
    }

    /// Removes a lease whose end is committed.
    pub(super) fn end(&mut self, worker: WorkerId, epoch: Epoch) {
        if self.heard.get(&worker).is_some_and(|lease| lease.epoch == epoch) {
            self.heard.remove(&worker);
        }
    }

    /// Returns the earliest lease expiry.
    pub(super) fn next_end(&self) -> Option<Instant> {
        self.heard.values().map(Lease::ends_at).min()
    }

    /// Returns when a worker's lease expires.
    pub(super) fn end_of(&self, worker: WorkerId) -> Option<Instant> {
        self.heard.get(&worker).map(Lease::ends_at)
    }

    /// Removes all leases at the end of a term.
    pub(super) fn clear(&mut self) {
        self.heard.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const W: WorkerId = WorkerId(7);
    const E: Epoch = Epoch(9);
    const LEASE: DurationMs = DurationMs(10_000);

    fn begun(now: Instant) -> Leases {
        let mut leases = Leases::default();
        leases.begin(W, E, LEASE, now);
        leases
    }

    #[test]
    fn lease_expires_only_after_its_duration_and_both_margins() {
        let now = Instant::now();
        let mut leases = begun(now);
        let end = now + Duration::from_millis(12_100);
        assert!(leases.take_due(end - Duration::from_millis(1)).is_empty());
        assert_eq!(leases.take_due(end), [(W, E)]);
    }

    #[test]
    fn new_leader_waits_a_full_lease() {
        let now = Instant::now();
        let mut leases = Leases::default();
        leases.take_over(&[(W, E, LEASE)], now);
        assert!(leases.take_due(now + Duration::from_millis(12_099)).is_empty());
    }

    #[test]
    fn untracked_registration_gets_a_lease() {
        let now = Instant::now();
        let mut leases = begun(now);
        let later = now + Duration::from_secs(5);
        leases.take_over(&[(W, E, LEASE), (WorkerId(8), E, LEASE)], later);
        assert_eq!(leases.take_due(now + Duration::from_millis(12_100)), [(W, E)]);
        // The worker registers again before its old lease has ended.
        leases.take_over(&[(W, Epoch(10), LEASE)], later);
        leases.end(W, E);
        let all = leases.take_due(later + Duration::from_millis(12_100));
        assert_eq!(all, [(W, Epoch(10)), (WorkerId(8), E)]);
    }

    #[test]
    fn renewal_counts_from_receipt_and_never_shortens_the_lease() {
        let now = Instant::now();
        let mut leases = begun(now);
        assert!(leases.renew(W, E, now + Duration::from_secs(5)));
        assert!(leases.renew(W, E, now + Duration::from_secs(1)));
        assert_eq!(leases.next_end(), Some(now + Duration::from_millis(17_100)));
    }

    #[test]
    fn no_renewal_is_granted_while_the_lease_is_ending() {
        let now = Instant::now();
        let mut leases = begun(now);
        assert_eq!(leases.take_due(now + Duration::from_secs(60)).len(), 1);
        assert!(!leases.renew(W, E, now + Duration::from_secs(61)));
    }

    #[test]
    fn a_renewal_of_an_older_registration_is_not_granted() {
        let now = Instant::now();
        let mut leases = begun(now);
        assert!(!leases.renew(W, Epoch(8), now));
    }
}
