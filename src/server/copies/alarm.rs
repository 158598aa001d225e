//! Raises the `copies` alert when files are lost, or have had too few copies for a while.

use std::time::Duration;

use quorate_api::view::CopiesView;
use quorate_model::command::RaiseAlert;
use quorate_model::{AlertKind, Command, IdempotencyKey, Request};
use quorate_raft::Node;
use tokio::time::Instant;

/// The time that repairs get. It includes the wait for a silent node.
const REPAIR_TIME: Duration = Duration::from_secs(15 * 60);

/// The shortest time between alerts, because a count finds a large loss in many steps.
const QUIET_TIME: Duration = Duration::from_secs(60);

/// Timeout of a proposal.
const DEADLINE: Duration = Duration::from_secs(5);

/// The problems that this leader has reported.
#[derive(Debug, Default)]
pub(super) struct Alarm {
    lost: u64,
    short_since: Option<Instant>,
    has_reported_shortage: bool,
    tried: Option<Instant>,
}

impl Alarm {
    pub(super) async fn update(&mut self, node: &Node, count: &CopiesView) {
        let now = Instant::now();
        if !self.is_due(count, now) {
            return;
        }
        self.tried = Some(now);
        let detail = count.problems().join("; ");
        tracing::warn!(detail, "task logs or artifacts are lost or have too few copies");
        // The key keeps the next leader from repeating the alert.
        let newest = count.lost_runs.first().copied().unwrap_or_default();
        let key = format!("alert-copies-{}-{}-{newest}", count.under_replicated, count.lost);
        let raise = RaiseAlert {
            about: Default::default(),
            kind: AlertKind::Copies,
            node: node.id(),
            detail,
            namespace: Default::default(),
        };
        let key = Some(IdempotencyKey { key, request_hash: 0 });
        let request = Request { key, ..Command::RaiseAlert(raise).into() };
        if node.propose(request, DEADLINE).await.is_ok() {
            self.note_reported(count, now);
        }
    }

    fn is_due(&mut self, count: &CopiesView, now: Instant) -> bool {
        self.lost = self.lost.min(count.lost);
        if count.under_replicated == 0 {
            (self.short_since, self.has_reported_shortage) = (None, false);
        } else {
            self.short_since.get_or_insert(now);
        }
        (count.lost > self.lost || (self.is_overdue(now) && !self.has_reported_shortage))
            && self.tried.is_none_or(|at| now - at >= QUIET_TIME)
    }

    fn is_overdue(&self, now: Instant) -> bool {
        self.short_since.is_some_and(|since| now - since >= REPAIR_TIME)
    }

    fn note_reported(&mut self, count: &CopiesView, now: Instant) {
        (self.lost, self.has_reported_shortage) = (count.lost, self.is_overdue(now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_loss_and_each_lasting_shortage_is_reported_once() {
        let (mut alarm, start) = (Alarm::default(), Instant::now());
        for (minute, under_replicated, lost, is_due) in [
            (0, 5, 0, false),
            (14, 0, 0, false),
            (20, 5, 0, false),
            (35, 4, 0, true),
            (60, 4, 0, false),
            (61, 0, 2, true),
            (70, 0, 1, false),
            (80, 0, 2, true),
        ] {
            let count = CopiesView { under_replicated, lost, ..CopiesView::default() };
            let now = start + Duration::from_secs(minute * 60);
            assert_eq!(alarm.is_due(&count, now), is_due, "minute {minute}");
            if is_due {
                alarm.note_reported(&count, now);
            }
        }
    }
}
