//! Leases: extended by what a worker asks, ended by its silence or its leave.

use std::sync::Arc;
use std::time::Duration;

use quorate_model::command::{EndLease, JudgeClock, ReturnWorker, WithdrawWorker};
use quorate_model::{Command, Epoch, LeaseEnd, Request, WorkerId, mutant};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::{Admitted, DEADLINE, Sessions};
use crate::protocol::messages::{Heard, ToWorker};
use crate::server::leader::drift::Finding;

/// Between two tries to end a lease.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// How often to look for workers that registered unnoticed.
const LOOK_AFTER: Duration = Duration::from_secs(5);

/// A renewal as it came.
#[derive(Clone, Copy, Debug)]
pub(super) struct Renewal {
    /// By the worker's clock.
    pub(super) sent_at: u64,
    /// By the worker's clock, too.
    pub(super) heard: Option<Heard>,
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
        if !mutant::is("M5")
            && let Err(error) = self.node.confirm_leadership(term, DEADLINE).await
        {
            debug!(worker = %from.worker, %error, "cannot renew a lease without a quorum");
            return;
        }
        let Admitted { worker, epoch, .. } = from;
        let standing = self.node.with_state(|state| {
            let found = state.workers().get(&worker);
            let held = found.filter(|found| found.is_live() && found.epoch == epoch)?;
            Some((held.quarantine.is_some(), held.leaving.is_some()))
        });
        let Some((is_quarantined, was_leaving)) = standing else {
            let reason = format!("{worker} no longer holds {epoch}");
            drop(outgoing.try_send(ToWorker::Refused { reason, forget_id: false }));
            return;
        };
        let finding = self.grant(term, from, outgoing, renewal);
        // Whoever stops says so at once, in each session.
        if was_leaving && self.open().sessions.get(&worker).is_some_and(|one| !one.is_leaving) {
            self.take_back(term, from).await;
        }
        match finding {
            Some(Finding::Unsound(drift_ppm)) if !is_quarantined => {
                self.judge_clock(term, from, drift_ppm, false).await;
            }
            Some(Finding::Sound(drift_ppm)) if is_quarantined => {
                self.judge_clock(term, from, drift_ppm, true).await;
            }
            Some(Finding::Unsound(_) | Finding::Sound(_) | Finding::Open) | None => {}
        }
    }

    /// Extends a lease, unless it is ending, and looks at the worker's clock by the way.
    fn grant(
        &self,
        term: u64,
        from: Admitted,
        outgoing: &mpsc::Sender<ToWorker>,
        renewal: Renewal,
    ) -> Option<Finding> {
        let (Admitted { worker, epoch, .. }, Renewal { sent_at, heard, received_at }) =
            (from, renewal);
        // Granted and said under one lock, which the end of a lease takes as well.
        let mut open = self.open();
        let in_term = open.term.as_ref().is_some_and(|now| now.number == term);
        if !in_term || !open.leases.renew(worker, epoch, received_at) {
            return None;
        }
        let finding = open.clocks.hear((worker, epoch), sent_at, heard, received_at);
        open.clocks.answer(worker, sent_at, Instant::now());
        drop(outgoing.try_send(ToWorker::Renewed { sent_at }));
        Some(finding)
    }

    /// Has the log know what was found of a clock.
    async fn judge_clock(&self, term: u64, from: Admitted, drift_ppm: i32, is_sound: bool) {
        let Admitted { worker, epoch, .. } = from;
        let judge = JudgeClock { worker, epoch, drift_ppm, is_sound };
        let request = Command::JudgeClock(judge).into();
        match self.node.propose_as(term, &[request], DEADLINE).await {
            Ok(_) if is_sound => info!(%worker, drift_ppm, "worker clock is back to normal"),
            Ok(_) => {
                warn!(%worker, drift_ppm, "worker clock is drifting; assigning it no new tasks")
            }
            // Found again with the next renewal.
            Err(error) => debug!(%worker, %error, "could not record worker clock drift"),
        }
    }

    /// Has the log know that a worker takes nothing more.
    pub(super) async fn withdraw(&self, term: u64, from: Admitted) {
        let Admitted { worker, epoch, .. } = from;
        let request = Command::WithdrawWorker(WithdrawWorker { worker, epoch }).into();
        match self.node.propose_as(term, &[request], DEADLINE).await {
            Ok(_) => info!(%worker, %epoch, "worker is stopping; assigning it no new tasks"),
            // It hands back what it is given, and tells the next leader.
            Err(error) => debug!(%worker, %error, "could not record that the worker is stopping"),
        }
    }

    /// Has the log know that a worker takes tasks after all: it was killed while it stopped, and the
    /// next agent goes on under its registration.
    async fn take_back(&self, term: u64, from: Admitted) {
        let Admitted { worker, epoch, .. } = from;
        let request = Command::ReturnWorker(ReturnWorker { worker, epoch }).into();
        match self.node.propose_as(term, &[request], DEADLINE).await {
            Ok(_) => info!(%worker, %epoch, "worker did not stop; assigning it tasks again"),
            // Seen again with the next renewal.
            Err(error) => debug!(%worker, %error, "could not record that the worker did not stop"),
        }
    }

    pub(super) async fn release(&self, term: u64, from: Admitted) {
        let Admitted { worker, epoch, .. } = from;
        self.end_lease(term, worker, epoch, LeaseEnd::Released).await;
        let mut open = self.open();
        // It may have come back, under a newer registration, by now.
        if open.sessions.get(&worker).is_some_and(|session| session.epoch == epoch)
            && let Some(session) = open.sessions.remove(&worker)
        {
            session.end.cancel();
        }
    }

    /// Commits the end of a lease; whether it is in the log.
    async fn end_lease(&self, term: u64, worker: WorkerId, epoch: Epoch, cause: LeaseEnd) -> bool {
        let request: Request = Command::EndLease(EndLease { worker, epoch, cause }).into();
        match self.node.propose_as(term, &[request], DEADLINE).await {
            // A refusal says that it had ended before.
            Ok(_) => {
                info!(%worker, %epoch, ?cause, "lease ended");
                let mut open = self.open();
                open.leases.end(worker, epoch);
                open.clocks.end(worker);
                true
            }
            Err(error) => {
                debug!(%worker, %error, "could not record the end of the lease");
                false
            }
        }
    }

    /// Sees to it that every live worker has a lease here that can end.
    pub(in crate::server::leader) fn take_over_leases(&self) {
        let live = self.node.with_state(|state| {
            let live = state.workers().iter().filter(|(_, worker)| worker.is_live());
            live.map(|(&id, worker)| (id, worker.epoch, worker.lease)).collect::<Vec<_>>()
        });
        self.open().leases.take_over(&live, Instant::now());
    }

    /// Ends the leases of workers that were not heard, until the term ends.
    pub(in crate::server::leader) async fn watch_leases(
        self: Arc<Self>,
        term: u64,
        stop: CancellationToken,
    ) {
        let mut arrivals = self.arrivals();
        loop {
            self.take_over_leases();
            let due = self.open().leases.take_due(Instant::now());
            let mut pending = false;
            for (worker, epoch) in due {
                pending |= !self.end_lease(term, worker, epoch, LeaseEnd::Expired).await;
                if stop.is_cancelled() {
                    return;
                }
            }
            let next = if pending {
                Instant::now() + RETRY_AFTER
            } else {
                let look_at = Instant::now() + LOOK_AFTER;
                self.open().leases.next_end().map_or(look_at, |end| end.min(look_at))
            };
            tokio::select! {
                () = stop.cancelled() => return,
                () = tokio::time::sleep_until(next) => {}
                changed = arrivals.changed() => if changed.is_err() { return },
            }
        }
    }
}
