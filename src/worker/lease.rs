//! The worker lease: until when the worker may run tasks, and under which registration.
//!
//! Implements rules R1, R6 and R7. A renewal counts from the moment it was *sent*, so a delayed
//! response cannot extend a lease that the leader has already expired. All times use
//! `CLOCK_BOOTTIME` and are meaningful only on this machine.

use std::fmt;

use quorate_model::{Dispatch, DurationMs, Epoch, WorkerId};
use quorate_runtime::protocol::lease::EXTENSION;

use super::sys::BootNs;

pub(crate) use quorate_runtime::task::WARNING_MAX;

/// How long before the lease expires tasks receive SIGTERM. Most tasks exit at that signal, so this
/// time is lost to a restart or an election. Short leases use a shorter period.
const WARNING: DurationMs = DurationMs(1_000);

/// The longest time between two renewals, so that an outage begins with nearly a whole lease. An
/// idle worker needs that too, because tasks may be assigned to it that it has not received yet.
pub(crate) const RENEWAL_INTERVAL: DurationMs = DurationMs(1_000);

/// A registration and its expiry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Lease {
    /// The lease holder.
    pub(crate) worker: WorkerId,
    /// The epoch of the registration.
    pub(crate) epoch: Epoch,
    /// How long a renewal is valid, counted from when it was sent.
    pub(crate) span: DurationMs,
    /// When every task process must be dead.
    pub(crate) deadline: BootNs,
}

/// Why a start request is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// The request is for a different registration.
    OtherEpoch,
    /// The request is for an earlier registration of this worker.
    Earlier,
    /// The same, and this process was granted that registration. It knows every attempt that began
    /// under it.
    Replaced,
    /// The lease has expired.
    Over,
}

impl Lease {
    /// Creates the lease granted in response to a request sent at `sent_at`.
    pub(crate) fn granted(
        worker: WorkerId,
        epoch: Epoch,
        span: DurationMs,
        sent_at: BootNs,
    ) -> Self {
        Self { worker, epoch, span, deadline: sent_at.after(span) }
    }

    /// Whether tasks may run.
    pub(crate) fn holds(&self, now: BootNs) -> bool {
        now < self.deadline
    }

    /// Applies a renewal response (R1). Returns `false` if the response has no effect because it
    /// arrived late or out of order.
    pub(crate) fn renew(&mut self, sent_at: BootNs, now: BootNs) -> bool {
        // The leader cannot echo a renewal that was not sent yet, so a future `sent_at` is invalid.
        let later = sent_at.after(self.span);
        let is_revival = !self.holds(now);
        let counts = !is_revival && sent_at <= now && later > self.deadline;
        if counts {
            self.deadline = later;
        }
        counts
    }

    /// Applies the extension of a renewal (R15). Like a renewal, it never revives the lease.
    pub(crate) fn extend(&mut self, sent_at: BootNs, now: BootNs) {
        if self.holds(now) && sent_at <= now {
            self.deadline = self.deadline.max(sent_at.after(EXTENSION).after(self.span));
        }
    }

    /// When tasks receive SIGTERM unless the lease is renewed.
    pub(crate) fn warning(&self) -> BootNs {
        self.deadline.before(DurationMs(WARNING.0.min(self.span.0 * 2 / 5)))
    }

    /// Checks that an attempt may start under this lease. This is the authority part of R6.
    pub(crate) fn admits(&self, dispatch: &Dispatch, now: BootNs) -> Result<(), Refusal> {
        let is_own = (dispatch.worker, dispatch.epoch) == (self.worker, self.epoch);
        if !is_own {
            let is_earlier = dispatch.worker == self.worker && dispatch.epoch < self.epoch;
            Err(if is_earlier { Refusal::Earlier } else { Refusal::OtherEpoch })
        } else if self.holds(now) {
            Ok(())
        } else {
            Err(Refusal::Over)
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::OtherEpoch => "the request is for a different registration",
            Self::Earlier | Self::Replaced => "the request is for an earlier registration",
            Self::Over => "the lease has expired",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SPAN: DurationMs = DurationMs(10_000);

    fn at(ms: u64) -> BootNs {
        BootNs::default().after(DurationMs(ms))
    }

    fn lease() -> Lease {
        Lease::granted(WorkerId(1), Epoch(7), SPAN, at(1_000))
    }

    fn dispatch(worker: u64, epoch: u64) -> Dispatch {
        Dispatch {
            task: quorate_model::TaskId::default(),
            attempt: quorate_model::Attempt(1),
            token: quorate_model::FencingToken(9),
            worker: WorkerId(worker),
            epoch: Epoch(epoch),
        }
    }

    #[test]
    fn counts_a_renewal_from_when_it_was_sent() {
        let mut lease = lease();
        assert!(lease.renew(at(3_000), at(9_000)));
        assert_eq!(lease.deadline, at(13_000));
    }

    #[test]
    fn a_reordered_answer_never_shortens_the_lease() {
        let mut lease = lease();
        assert!(lease.renew(at(5_000), at(5_100)));
        assert!(!lease.renew(at(3_000), at(5_200)));
        assert_eq!(lease.deadline, at(15_000));
    }

    #[test]
    fn response_after_the_deadline_does_not_revive_the_lease() {
        let mut lease = lease();
        assert!(!lease.renew(at(10_900), at(11_000)));
        assert!(!lease.holds(at(11_000)));
    }

    #[test]
    fn extension_counts_from_its_renewal_and_does_not_revive_the_lease() {
        let mut lease = lease();
        lease.extend(at(1_000), at(11_000));
        assert_eq!(lease.deadline, at(11_000));
        lease.extend(at(1_000), at(9_000));
        assert!(!lease.renew(at(2_000), at(9_000)));
        assert_eq!(lease.deadline, at(16_000));
    }

    #[test]
    fn ignores_a_renewal_sent_in_the_future() {
        let mut lease = lease();
        assert!(!lease.renew(at(6_000), at(5_000)));
    }

    #[test]
    fn admits_only_its_own_epoch_and_only_before_the_deadline() {
        let lease = lease();
        assert_eq!(lease.admits(&dispatch(1, 7), at(10_999)), Ok(()));
        assert_eq!(lease.admits(&dispatch(1, 7), at(11_000)), Err(Refusal::Over));
        assert_eq!(lease.admits(&dispatch(1, 6), at(2_000)), Err(Refusal::Earlier));
        assert_eq!(lease.admits(&dispatch(1, 8), at(2_000)), Err(Refusal::OtherEpoch));
        assert_eq!(lease.admits(&dispatch(2, 7), at(2_000)), Err(Refusal::OtherEpoch));
    }

    #[test]
    fn warns_one_second_ahead_or_less_where_the_lease_is_short() {
        assert_eq!(lease().warning(), at(10_000));
        let short = Lease::granted(WorkerId(1), Epoch(7), DurationMs(2_000), at(0));
        assert_eq!(short.warning(), at(1_200));
    }
}
