//! Takes the actions that the table of attempts returns.

use quorate_model::command::ReportTask;
use quorate_model::workflow::OnMasterLoss;
use quorate_model::{Dispatch, Outcome, Usage};

use super::Agent;
use crate::attempt;
use crate::keeper::KeeperRequest;
use crate::lifecycle::{Action, Begin, Event, Report};

impl Agent {
    /// Applies an event. Returns the action that is left for the caller, if there is one.
    pub(super) async fn apply(&mut self, event: Event) -> Option<Begin> {
        for action in self.table.step(event) {
            match action {
                Action::Begin(begin) => return Some(begin),
                Action::Cancel(dispatch) => {
                    self.waiting.retain(|waiting| waiting.start.dispatch != dispatch);
                    self.staging.remove(&dispatch);
                }
                Action::Kill { of, key, grace } => {
                    self.order(of, &KeeperRequest::Stop { key, grace }).await;
                }
                Action::KillAll(of) => self.order(of, &KeeperRequest::KillAll).await,
                Action::CancelJob(dispatch, grace) => self.jobs.stop(&dispatch, grace),
                Action::Interrupt(dispatch) => {
                    self.watchers.get(&dispatch).into_iter().for_each(|it| it.interrupt.cancel());
                }
                Action::Conclude(dispatch, termination) => {
                    let watcher = self.watchers.get_mut(&dispatch);
                    if let Some(departure) = watcher.and_then(|it| it.departure.take()) {
                        // The watcher keeps the receiver until this arrives.
                        let _ = departure.send(termination);
                    }
                }
                Action::Report(dispatch, Report::Unstarted(outcome)) => {
                    self.report_unstarted(dispatch, outcome);
                }
                Action::Report(_, Report::Result(report)) => self.report(&report),
                Action::Resend(dispatch) => drop(self.setup.outbox.send_again(&dispatch)),
                Action::Disown(dispatch) => {
                    if !self.setup.outbox.send_again(&dispatch) {
                        tracing::warn!(%dispatch, "attempt lost: it should have continued and is not here");
                        self.report_unstarted(dispatch, Outcome::Lost);
                    }
                }
                Action::Forget(of, keys) => self.order(of, &KeeperRequest::Forget(keys)).await,
                Action::Release(dispatch) => {
                    self.watchers.remove(&dispatch);
                    self.setup.host.logs.end(dispatch.task, dispatch.attempt);
                    self.setup.starts.forget(&dispatch);
                }
            }
        }
        None
    }

    fn report_unstarted(&mut self, dispatch: Dispatch, outcome: Outcome) {
        tracing::info!(%dispatch, ?outcome, "attempt ended before it started");
        self.report(&attempt::report(dispatch, outcome, Usage::default()));
    }

    fn report(&mut self, report: &ReportTask) {
        // Update the count first, so that it is current when the report becomes visible.
        self.setup.counters.ended(self.table.running());
        self.setup.journal.report(&self.setup.outbox, report);
    }

    pub(super) async fn order(&mut self, of: OnMasterLoss, request: &KeeperRequest) {
        if let Err(error) = self.setup.keepers.send(of, request, &[]).await {
            tracing::warn!(%error, "cannot send an order to the keeper");
        }
    }
}
