//! Listens to the keepers, and replaces those of an older release or with other settings.

use std::os::fd::OwnedFd;

use quorate_model::workflow::OnMasterLoss;
use quorate_runtime::protocol::messages::StartTask;

use super::Agent;
use crate::attempt;
use crate::keeper::{KeeperEvent, Key, LeaseGrant, Received, Termination};
use crate::lifecycle::Event;

impl Agent {
    pub(super) async fn handle_keeper_event(&mut self, (of, event, fds): Received) {
        if self.handle_program_event(of, &event).await {
            return;
        }
        let gone = |key, termination| Event::Gone { of, key, termination };
        let event = match event {
            KeeperEvent::Welcome { .. } => Event::Welcome(of),
            KeeperEvent::Held { key, memo, exit } => {
                self.take_over(of, key, &memo.0, fds).await;
                let Some(exit) = exit else { return };
                gone(key, Termination::Exited(exit))
            }
            KeeperEvent::Over { epoch } => {
                tracing::warn!(%epoch, "the lease has expired");
                return self.setup.lease_handle.expire(epoch);
            }
            KeeperEvent::Ready => {
                self.is_attached = false;
                Event::Listed(of)
            }
            KeeperEvent::Exited(exit) => gone(exit.key, Termination::Exited(exit)),
            KeeperEvent::Refused { key, reason } => gone(key, Termination::Refused(reason)),
            KeeperEvent::Late { key } => gone(key, Termination::NotBegun),
            KeeperEvent::Unable { key, reason } => {
                if let Some(dispatch) = self.table.dispatch_of(key) {
                    self.back_off(&dispatch, &reason);
                }
                gone(key, Termination::NotBegun)
            }
        };
        self.apply(event).await;
    }

    /// Adopts a task that an earlier agent started.
    async fn take_over(&mut self, of: OnMasterLoss, key: Key, memo: &[u8], pipes: Vec<OwnedFd>) {
        let dispatch = attempt::dispatch_of(memo).ok();
        if self.apply(Event::Held { of, key, dispatch }).await.is_none() {
            return;
        }
        match attempt::take_over(memo, of, pipes, &self.setup.host) {
            Ok(attempt) => {
                tracing::info!(dispatch = %attempt.dispatch(), "attempt taken over");
                // No offer precedes the keeper's list, so nothing was withdrawn.
                let _ = self.setup.starts.claim(attempt.dispatch());
                self.watch(attempt);
            }
            // An unidentified task could be started a second time, so kill everything.
            Err(reason) => {
                tracing::error!(?key, reason, "cannot adopt a task; dropping the lease");
                if let Err(error) = self.setup.keepers.clear(of).await {
                    tracing::warn!(%error, "cannot send an order to the keeper");
                }
                self.setup.lease_handle.drop_inherited();
                if let Some(dispatch) = dispatch {
                    self.apply(Event::Finished(dispatch, None)).await;
                }
            }
        }
    }

    /// Sends the lease to the ready keepers and lets attempts start. The first time, this waits
    /// until every keeper has listed its tasks.
    ///
    /// Attempts that a keeper lost must be reported first. Once a replacement keeper holds the
    /// lease, the next agent would mistake it for the keeper that was lost.
    pub(super) async fn attach(&mut self) {
        if self.is_attached || self.table.has_unconfirmed() {
            return;
        }
        let may_begin = match self.has_reconciled {
            true => self.catch_up().is_ok(),
            false => self.setup.keepers.are_ready(),
        };
        if !may_begin {
            return;
        }
        if !self.has_reconciled {
            self.report_saved().await;
            self.forget_settled().await;
        }
        let keepers = &self.setup.keepers;
        self.setup.host.isolator.set_abilities(keepers.common_abilities());
        // Only a new registration gets a lease of another duration, and it ends running tasks.
        let is_kept = |term: &LeaseGrant| {
            self.setup.lease.is_none_or(|span| span == term.span) || self.table.running() > 0
        };
        if let Some(term) = keepers.term().filter(|term| !self.has_reconciled && is_kept(term)) {
            self.setup.lease_handle.inherit(term);
        }
        (self.has_reconciled, self.is_attached) = (true, true);
        self.setup.lease_handle.attach(keepers.sender());
        if let Some(containment) = keepers.containment() {
            let set = |known: &mut Option<_>| known.replace(containment) != Some(containment);
            self.setup.ready.send_if_modified(set);
        }
        self.grant_waiting().await;
    }

    /// Keeps an attempt with a grace away from a lasting keeper that would never stop it. An idle
    /// keeper is replaced. Returns `false` if the attempt moves to the leased keeper instead.
    pub(super) async fn fit_grace(&mut self, start: &mut StartTask) -> bool {
        let (of, keepers) = (OnMasterLoss::Continue, &self.setup.keepers);
        if start.grace.is_none()
            || !keepers.is_ready(of)
            || keepers.abilities(of).is_some_and(|abilities| *abilities.has_grace)
        {
            return true;
        }
        if !self.table.has_any(of) && self.catch_up().is_ok() {
            self.apply(Event::Replaced(of)).await;
            self.setup.keepers.replace(of).await;
            return true;
        }
        tracing::warn!(
            dispatch = %start.dispatch,
            "ignoring `disconnect_grace` until the `continue` tasks from before the upgrade end"
        );
        (start.on_master_loss, start.grace.0) = (OnMasterLoss::Stop, None);
        false
    }

    /// Ends each outdated keeper that has no attempts. A new keeper then takes its place, as after
    /// a crash.
    pub(super) async fn replace_outdated_keepers(&mut self) {
        for of in [OnMasterLoss::Stop, OnMasterLoss::Continue] {
            // The keeper's records are the only copy of reports that are not on disk yet.
            if self.is_attached
                && self.setup.keepers.is_outdated(of)
                && self.programs.is_empty()
                && !self.table.has_any(of)
                && self.catch_up().is_ok()
            {
                self.apply(Event::Replaced(of)).await;
                self.setup.keepers.replace(of).await;
            }
        }
    }
}
