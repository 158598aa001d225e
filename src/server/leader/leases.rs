//! The leader's side of worker leases, which decides when a worker is lost.
//!
//! It reads only the leader's monotonic clock and compares only durations. A lease expires on the
//! worker before it expires here: the worker counts from when it *sent* a renewal, while the leader
//! counts from when it *received* that renewal and adds the margins below.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_model::command::AdjustLease;
use quorate_model::{DurationMs, Epoch, LogIndex, WorkerId};
use quorate_runtime::protocol::lease::{EXTENSION, GRACE_OVERRUN};
use tokio::time::Instant;

/// How much slower a worker's clock may run than the leader's, in percent.
pub(super) const DRIFT_PERCENT: u32 = 1;

/// The minimum time allowed for the kernel to complete a SIGKILL, which was measured at 4 ms.
const KILL_MARGIN_MIN: Duration = Duration::from_millis(500);

/// The maximum of that margin, for long leases.
const KILL_MARGIN_MAX: Duration = Duration::from_secs(2);

/// The lease of every live worker, and the grace of every lost worker that has one.
#[derive(Debug, Default)]
pub(super) struct Leases {
    heard: BTreeMap<WorkerId, Lease>,
}

/// The part of a worker's replicated state that decides how long to wait for it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Recorded {
    pub(super) worker: WorkerId,
    pub(super) epoch: Epoch,
    pub(super) span: DurationMs,
    /// Set if the lease has ended: the shortest grace of the remaining attempts.
    pub(super) grace: Option<DurationMs>,
    pub(super) extension: Option<LogIndex>,
}

#[derive(Clone, Copy, Debug)]
struct Lease {
    epoch: Epoch,
    span: DurationMs,
    heard_at: Instant,
    /// The worker's send time of the renewal at `heard_at`, if this leader has granted one.
    sent_at: Option<u64>,
    /// The start of the wait: `heard_at`, or later after an extension or a time without a quorum.
    counts_from: Instant,
    /// The lease's end is being proposed. No renewal is granted from then on, because it would
    /// outlast that entry.
    ending: bool,
    /// Set once the lease has ended: the grace that ends next.
    grace: Option<DurationMs>,
    /// The entry of the recorded extension, and when the extension has passed.
    extension: Option<(LogIndex, Instant)>,
}

/// Returns the longest that a duration on a worker's clock can take on the leader's.
fn with_drift(span: DurationMs) -> Duration {
    Duration::from_millis(span.0) * (100 + DRIFT_PERCENT) / 100
}

impl Lease {
    fn margin(&self) -> Duration {
        Duration::from_millis(self.span.0 / 5).clamp(KILL_MARGIN_MIN, KILL_MARGIN_MAX)
    }

    fn ends_at(&self) -> Instant {
        let with_overrun = |grace: DurationMs| DurationMs(grace.0.saturating_add(GRACE_OVERRUN.0));
        self.counts_from + with_drift(self.grace.map_or(self.span, with_overrun)) + self.margin()
    }

    /// When only half a lease is left. A healthy worker has renewed twice by then.
    fn overdue_at(&self) -> Instant {
        self.ends_at() - self.margin() - Duration::from_millis(self.span.0 / 2)
    }
}

impl Leases {
    /// Starts a full lease or grace for a worker that is not yet tracked. This is a worker from
    /// before this term, whose last renewal is unknown, or one whose registration was committed
    /// after the proposer had stopped waiting.
    ///
    /// If the worker has a new extension, returns when the extended renewal was sent and received.
    pub(super) fn take_over(&mut self, found: Recorded, now: Instant) -> Option<(u64, Instant)> {
        let Recorded { worker, epoch, span, grace, extension } = found;
        if self.heard.get(&worker).is_none_or(|known| known.epoch < epoch) {
            self.begin(worker, epoch, span, now);
            if grace.is_some() {
                self.end(worker, epoch, grace);
            }
        }
        let lease = self.heard.get_mut(&worker)?;
        let index =
            extension.filter(|&new| lease.extension.is_none_or(|(known, _)| known < new))?;
        lease.extension = Some((index, now + with_drift(EXTENSION)));
        lease.counts_from = lease.counts_from.max(lease.heard_at + with_drift(EXTENSION));
        Some((lease.sent_at.filter(|_| !lease.ending)?, lease.heard_at))
    }

    /// Starts the lease of a newly registered worker.
    pub(super) fn begin(&mut self, worker: WorkerId, epoch: Epoch, span: DurationMs, now: Instant) {
        // An extension of the previous registration still delays the graces on the worker.
        let old = self.heard.get(&worker);
        let lease = Lease {
            epoch,
            span,
            heard_at: now,
            sent_at: None,
            counts_from: old.map_or(now, |old| old.counts_from.max(now)),
            ending: false,
            grace: None,
            extension: old.and_then(|old| old.extension),
        };
        self.heard.insert(worker, lease);
    }

    /// Grants a renewal that was received at `received_at`, unless the lease is ending.
    pub(super) fn renew(
        &mut self,
        worker: WorkerId,
        epoch: Epoch,
        sent_at: u64,
        received_at: Instant,
    ) -> bool {
        match self.heard.get_mut(&worker) {
            Some(lease) if lease.epoch == epoch && !lease.ending => {
                lease.heard_at = lease.heard_at.max(received_at);
                lease.sent_at = lease.sent_at.max(Some(sent_at));
                lease.counts_from = lease.counts_from.max(received_at);
                true
            }
            Some(_) | None => false,
        }
    }

    /// Whether a renewal that was received after `at` has been granted.
    pub(super) fn was_renewed_after(&self, worker: WorkerId, at: Instant) -> bool {
        self.heard.get(&worker).is_some_and(|lease| lease.sent_at.is_some() && lease.heard_at > at)
    }

    /// Leaves a period out of every wait, because no worker could renew its lease in it.
    pub(super) fn excuse(&mut self, from: Instant, until: Instant) {
        for lease in self.heard.values_mut() {
            lease.counts_from += until.saturating_duration_since(from.max(lease.counts_from));
        }
    }

    /// Restarts the wait for a worker's lease, or for every lease. Unlike a renewal, this gives
    /// the worker no right, only the time to deliver its results. Graces keep their end.
    pub(super) fn wait_anew(&mut self, worker: Option<WorkerId>, now: Instant) {
        for (&id, lease) in &mut self.heard {
            if !lease.ending && worker.is_none_or(|worker| worker == id) {
                lease.counts_from = lease.counts_from.max(now);
            }
        }
    }

    /// Marks expired leases as ending and returns them.
    pub(super) fn take_due(&mut self, now: Instant) -> Vec<(WorkerId, Epoch)> {
        let live = self.heard.iter_mut().filter(|(_, lease)| lease.grace.is_none());
        let due = live.filter(|(_, lease)| lease.ends_at() <= now);
        due.map(|(&worker, lease)| {
            lease.ending = true;
            (worker, lease.epoch)
        })
        .collect()
    }

    /// Returns the ends of the graces and extensions that have passed.
    pub(super) fn due_adjustments(&self, now: Instant) -> Vec<AdjustLease> {
        let mut due = Vec::new();
        for (&worker, lease) in &self.heard {
            if let Some(grace) = lease.grace.filter(|_| lease.ends_at() <= now) {
                due.push(AdjustLease::EndGrace { worker, epoch: lease.epoch, grace });
            }
            if let Some((index, _)) = lease.extension.filter(|&(_, until)| until <= now) {
                due.push(AdjustLease::EndExtension { worker, index });
            }
        }
        due
    }

    /// Handles the committed end of a lease or a grace. `next` is the grace to wait for now.
    pub(super) fn end(&mut self, worker: WorkerId, epoch: Epoch, next: Option<DurationMs>) {
        match self.heard.get_mut(&worker).filter(|lease| lease.epoch == epoch) {
            Some(lease) if next.is_some() => (lease.ending, lease.grace) = (true, next),
            Some(_) => {
                self.heard.remove(&worker);
            }
            None => {}
        }
    }

    /// Handles the committed end of an extension.
    pub(super) fn end_extension(&mut self, worker: WorkerId, index: LogIndex) {
        if let Some(lease) = self.heard.get_mut(&worker) {
            lease.extension.take_if(|(known, _)| *known == index);
        }
    }

    /// Returns the earliest time at which a worker is overdue or an extension has passed.
    pub(super) fn next_check(&self) -> Option<Instant> {
        let extensions = self.heard.values().filter_map(|lease| Some(lease.extension?.1));
        self.heard.values().map(Lease::overdue_at).chain(extensions).min()
    }

    /// Returns the earliest lease expiry.
    pub(super) fn next_end(&self) -> Option<Instant> {
        self.heard.values().filter(|lease| lease.grace.is_none()).map(Lease::ends_at).min()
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
    const LIVE: Recorded =
        Recorded { worker: W, epoch: E, span: LEASE, grace: None, extension: None };

    fn begun(now: Instant) -> Leases {
        let mut leases = Leases::default();
        leases.begin(W, E, LEASE, now);
        leases
    }

    #[test]
    fn new_wait_lasts_a_whole_lease_and_delays_no_other_worker() {
        let now = Instant::now();
        let (mut leases, delay) = (begun(now), Duration::from_secs(9));
        let end = leases.end_of(W).unwrap();
        leases.wait_anew(Some(WorkerId(8)), now + delay);
        assert_eq!(leases.end_of(W), Some(end));
        leases.wait_anew(None, now + delay);
        assert_eq!(leases.end_of(W), Some(end + delay));
        assert_eq!(leases.take_due(end + delay), [(W, E)]);
        leases.wait_anew(Some(W), end + delay);
        assert_eq!(leases.end_of(W), Some(end + delay), "an ending lease is not delayed");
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
        leases.take_over(LIVE, now);
        assert!(leases.take_due(now + Duration::from_millis(12_099)).is_empty());
    }

    #[test]
    fn untracked_registration_gets_a_lease() {
        let now = Instant::now();
        let mut leases = begun(now);
        let later = now + Duration::from_secs(5);
        leases.take_over(LIVE, later);
        leases.take_over(Recorded { worker: WorkerId(8), ..LIVE }, later);
        assert_eq!(leases.take_due(now + Duration::from_millis(12_100)), [(W, E)]);
        // The worker registers again before its old lease has ended.
        leases.take_over(Recorded { epoch: Epoch(10), ..LIVE }, later);
        leases.end(W, E, None);
        let all = leases.take_due(later + Duration::from_millis(12_100));
        assert_eq!(all, [(W, Epoch(10)), (WorkerId(8), E)]);
    }

    #[test]
    fn renewal_counts_from_receipt_and_never_shortens_the_lease() {
        let now = Instant::now();
        let mut leases = begun(now);
        assert!(leases.renew(W, E, 0, now + Duration::from_secs(5)));
        assert!(leases.renew(W, E, 0, now + Duration::from_secs(1)));
        assert_eq!(leases.next_end(), Some(now + Duration::from_millis(17_100)));
    }

    #[test]
    fn no_renewal_is_granted_while_the_lease_is_ending() {
        let now = Instant::now();
        let mut leases = begun(now);
        assert_eq!(leases.take_due(now + Duration::from_secs(60)).len(), 1);
        assert!(!leases.renew(W, E, 0, now + Duration::from_secs(61)));
    }

    #[test]
    fn a_renewal_of_an_older_registration_is_not_granted() {
        let now = Instant::now();
        let mut leases = begun(now);
        assert!(!leases.renew(W, Epoch(8), 0, now));
    }

    #[test]
    fn time_without_a_quorum_does_not_count() {
        let now = Instant::now();
        let mut leases = begun(now);
        leases.excuse(now + Duration::from_secs(5), now + Duration::from_secs(65));
        assert_eq!(leases.next_end(), Some(now + Duration::from_millis(72_100)));
    }

    #[test]
    fn every_leader_waits_for_the_grace_its_overrun_and_both_margins() {
        let (now, grace) = (Instant::now(), DurationMs(94_000));
        let (mut old, mut new) = (begun(now), Leases::default());
        old.end(W, E, Some(grace));
        new.take_over(Recorded { grace: Some(grace), ..LIVE }, now);
        for mut leases in [old, new] {
            assert!(!leases.renew(W, E, 0, now));
            assert_eq!(leases.due_adjustments(now + Duration::from_millis(102_999)), []);
            let due = leases.due_adjustments(now + Duration::from_secs(103));
            assert_eq!(due, [AdjustLease::EndGrace { worker: W, epoch: E, grace }]);
        }
    }

    #[test]
    fn extension_applies_to_one_renewal_and_binds_every_leader() {
        let (now, index) = (Instant::now(), LogIndex(20));
        let extended = Recorded { extension: Some(index), ..LIVE };
        let (mut old, mut new) = (begun(now), Leases::default());
        assert!(old.renew(W, E, 77, now));
        assert_eq!(old.take_over(extended, now), Some((77, now)));
        assert_eq!(new.take_over(extended, now), None);
        for mut leases in [old, new] {
            let later = now + Duration::from_secs(1);
            assert!(leases.renew(W, E, 78, later));
            assert_eq!(leases.take_over(extended, later), None);
            leases.begin(W, Epoch(21), LEASE, later);
            assert_eq!(leases.next_end(), Some(now + Duration::from_millis(17_150)));
            assert_eq!(leases.due_adjustments(now + Duration::from_millis(5_049)), []);
            let due = leases.due_adjustments(now + Duration::from_millis(5_050));
            assert_eq!(due, [AdjustLease::EndExtension { worker: W, index }]);
        }
    }
}
