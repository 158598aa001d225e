//! The timing of lease renewals on one connection.

use std::time::Duration;

use quorate_model::DurationMs;
use quorate_runtime::protocol::messages::RenewalReceipt;
use tokio::time::Instant;

use crate::lease::RENEWAL_INTERVAL;
use crate::sys::{self, BootNs};

/// Schedules lease renewals and tracks their responses.
pub(super) struct Renewals {
    span: DurationMs,
    pub(super) due: Instant,
    last_sent: Option<BootNs>,
    /// The send time of the oldest renewal since the last response.
    unanswered: Option<BootNs>,
    /// The longest recent time that the leader took to respond.
    slowest: Duration,
    /// The last response, until the next renewal reports it.
    pub(super) heard: Option<RenewalReceipt>,
}

impl Renewals {
    /// The first renewal is due immediately, because resuming does not extend a lease. The
    /// handshake took `slowest`.
    pub(super) fn new(span: DurationMs, slowest: Duration) -> Self {
        Self { span, due: Instant::now(), last_sent: None, unanswered: None, slowest, heard: None }
    }

    /// Records a renewal and returns its send time. The next is due within a quarter of the lease,
    /// which leaves time to try another server if this one does not respond.
    pub(super) fn next(&mut self) -> BootNs {
        let now = sys::boottime();
        self.last_sent = Some(now);
        self.unanswered.get_or_insert(now);
        self.due = Instant::now() + Duration::from_millis(RENEWAL_INTERVAL.0.min(self.span.0 / 4));
        now
    }

    pub(super) fn answered(&mut self, sent_at: BootNs) {
        self.unanswered = self.last_sent.filter(|last| *last > sent_at);
        self.slowest = sys::boottime().since(sent_at).max(self.slowest * 7 / 8);
        self.heard = Some(RenewalReceipt { sent_at: sent_at.0, at: sys::boottime().0 });
    }

    /// Returns whether the last renewal has had its response.
    pub(super) fn are_answered(&self) -> bool {
        self.unanswered.is_none()
    }

    /// Returns whether a renewal has waited for twice the leader's usual time. The limit is between
    /// a fifth and a third of the lease, which leaves time to find another leader.
    pub(super) fn are_overdue(&self) -> bool {
        let span = Duration::from_millis(self.span.0);
        let timeout = (2 * self.slowest).clamp(span / 5, span / 3);
        self.unanswered.is_some_and(|since| sys::boottime().since(since) > timeout)
    }
}
