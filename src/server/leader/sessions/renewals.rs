//! Lease renewal and release.

use quorate_model::command::{BeginWorkerShutdown, CancelWorkerShutdown, RecordClockDrift};
use quorate_model::{Command, LeaseEnd};
use quorate_runtime::protocol::messages::{RenewalReceipt, ToWorker};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tracing::{debug, info, warn};

use super::{Admitted, DEADLINE, Sessions};
use crate::leader::drift::ClockAssessment;

/// A received renewal request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Renewal {
    /// On the worker's clock.
    pub(super) sent_at: u64,
    /// Also on the worker's clock.
    pub(super) heard: Option<RenewalReceipt>,
    pub(super) received_at: Instant,
}

impl Sessions {
    pub(super) async fn renew(
        &self,
        term: u64,
        from: Admitted,
        outgoing: &mpsc::Sender<ToWorker>,
        renewal: Renewal,
    ) {
        if let Err(error) = self.node.confirm_term(term, DEADLINE).await {
            debug!(worker = %from.worker, %error, "cannot renew a lease without a quorum");
            return;
        }
        let Admitted { worker, epoch, .. } = from;
        let status = self.node.with_state(|state| {
            let found = state.workers().get(&worker);
            let held = found.filter(|found| found.is_live() && found.epoch == epoch)?;
            Some((held.quarantine.is_some(), held.leaving.is_some()))
        });
        let Some((is_quarantined, was_leaving)) = status else {
            let reason = format!("{worker} no longer holds {epoch}");
            drop(outgoing.try_send(ToWorker::Refused { reason, forget_id: false }));
            return;
        };
        let finding = self.grant(term, from, outgoing, renewal);
        // A draining worker announces that at the start of every session, and this one has not.
        if was_leaving && self.open().sessions.get(&worker).is_some_and(|one| !one.is_leaving) {
            self.cancel_shutdown(term, from).await;
        }
        match finding {
            Some(ClockAssessment::Unsound(drift_ppm)) if !is_quarantined => {
                self.record_clock_drift(term, from, drift_ppm, false).await;
            }
            Some(ClockAssessment::Sound(drift_ppm)) if is_quarantined => {
                self.record_clock_drift(term, from, drift_ppm, true).await;
            }
            Some(
                ClockAssessment::Unsound(_) | ClockAssessment::Sound(_) | ClockAssessment::Open,
            )
            | None => {}
        }
    }

    /// Renews a lease unless it is ending, and assesses the worker's clock.
    fn grant(
        &self,
        term: u64,
        from: Admitted,
        outgoing: &mpsc::Sender<ToWorker>,
        renewal: Renewal,
    ) -> Option<ClockAssessment> {
        let (Admitted { worker, epoch, .. }, Renewal { sent_at, heard, received_at }) =
            (from, renewal);
        // Grant and respond under one lock, which ending a lease also takes.
        let mut open = self.open();
        let in_term = open.term.as_ref().is_some_and(|now| now.number == term);
        if !in_term || !open.leases.renew(worker, epoch, sent_at, received_at) {
            return None;
        }
        let finding = open.clocks.hear((worker, epoch), sent_at, heard, received_at);
        open.clocks.answer(worker, sent_at, Instant::now());
        drop(outgoing.try_send(ToWorker::Renewed { sent_at }));
        let session = open.sessions.get(&worker).cloned();
        drop(open);
        session.iter().for_each(|session| self.send_position(session));
        Some(finding)
    }

    /// Records a clock assessment in the log.
    async fn record_clock_drift(&self, term: u64, from: Admitted, drift_ppm: i32, is_sound: bool) {
        let Admitted { worker, epoch, .. } = from;
        let judge = RecordClockDrift { worker, epoch, drift_ppm, is_sound };
        let request = Command::JudgeClock(judge).into();
        match self.node.propose_as(term, &[request], DEADLINE).await {
            Ok(_) if is_sound => info!(%worker, drift_ppm, "worker clock is back to normal"),
            Ok(_) => {
                warn!(%worker, drift_ppm, "worker clock is drifting; assigning it no new tasks")
            }
            // The next renewal retries this.
            Err(error) => debug!(%worker, %error, "could not record worker clock drift"),
        }
    }

    /// Records in the log that a worker is draining.
    pub(super) async fn begin_shutdown(&self, term: u64, from: Admitted) {
        let Admitted { worker, epoch, .. } = from;
        let request = Command::WithdrawWorker(BeginWorkerShutdown { worker, epoch }).into();
        match self.node.propose_as(term, &[request], DEADLINE).await {
            Ok(_) => info!(%worker, %epoch, "worker is stopping; assigning it no new tasks"),
            // The worker returns any task that it is assigned, and notifies the next leader.
            Err(error) => debug!(%worker, %error, "could not record that the worker is stopping"),
        }
    }

    /// Records in the log that a worker accepts tasks again. This happens when it was killed while
    /// draining and its next agent resumed the registration.
    async fn cancel_shutdown(&self, term: u64, from: Admitted) {
        let Admitted { worker, epoch, .. } = from;
        let request = Command::ReturnWorker(CancelWorkerShutdown { worker, epoch }).into();
        match self.node.propose_as(term, &[request], DEADLINE).await {
            Ok(_) => info!(%worker, %epoch, "worker did not stop; assigning it tasks again"),
            // The next renewal retries this.
            Err(error) => debug!(%worker, %error, "could not record that the worker did not stop"),
        }
    }

    pub(super) async fn release(&self, term: u64, from: Admitted) {
        let Admitted { worker, epoch, .. } = from;
        self.end_lease(term, worker, epoch, LeaseEnd::Released).await;
        let mut open = self.open();
        // The worker may already have reconnected under a newer registration.
        if open.sessions.get(&worker).is_some_and(|session| session.epoch == epoch)
            && let Some(session) = open.sessions.remove(&worker)
        {
            session.end.cancel();
        }
    }
}
