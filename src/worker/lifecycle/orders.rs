//! Decides about the leader's orders. Every start passes rule R6 here.

use quorate_model::{Dispatch, DurationMs, FencingToken, Outcome};

use super::{Action, Begin, Order, Phase, Report, Table};
use crate::lease::Refusal;

impl Table {
    pub(super) fn start(&mut self, order: Order) {
        let dispatch = order.dispatch;
        if self.phase(&dispatch).is_some() {
            return;
        }
        match order.lease {
            Err(Refusal::Replaced) if order.is_lasting && self.ended.admits(&dispatch) => {
                self.report(dispatch, Report::Unstarted(Outcome::Returned));
            }
            Err(Refusal::Earlier | Refusal::Replaced) if order.is_lasting => self.disown(dispatch),
            Err(refusal) => tracing::info!(%dispatch, %refusal, "attempt not started"),
            Ok(()) if self.ended.has(&dispatch) => self.actions.push(Action::Resend(dispatch)),
            // A deposed leader has repeated an old order, or a job must be taken over.
            Ok(()) if !self.ended.admits(&dispatch) => self.disown(dispatch),
            Ok(()) => match self.objection(&order) {
                Some((outcome, reason)) => {
                    tracing::info!(%dispatch, reason, "refusing to start the attempt");
                    self.report(dispatch, Report::Unstarted(outcome));
                }
                None if order.is_job => return self.admit(dispatch, Phase::Job, Begin::Drive),
                None => return self.admit(dispatch, Phase::Unstarted, Begin::Prepare),
            },
        }
        self.actions.push(Action::Release(dispatch));
    }

    fn admit(&mut self, dispatch: Dispatch, phase: Phase, begin: Begin) {
        self.insert(dispatch, phase);
        self.actions.push(Action::Begin(begin));
    }

    /// Returns why a new attempt under the lease cannot start, and the outcome to report.
    fn objection(&self, order: &Order) -> Option<(Outcome, &'static str)> {
        let task = order.dispatch.task;
        let mut of_task = self.rows.range((task, FencingToken(0))..=(task, FencingToken(u64::MAX)));
        if order.is_withdrawn {
            Some((Outcome::Returned, "the disk was stalled"))
        } else if self.is_draining {
            Some((Outcome::Returned, "the worker is stopping"))
        } else if order.is_job {
            None
        } else if of_task.any(|(_, (_, phase))| matches!(phase, Phase::Process(_))) {
            Some((Outcome::Lost, "another attempt of the task is still running"))
        } else if self.rows.len() - self.jobs >= self.slots + order.lent_slots {
            // The worker may have restarted with fewer slots.
            Some((Outcome::Returned, "all slots are in use"))
        } else {
            None
        }
    }

    /// Answers for an attempt that the cluster waits for, and that is not in progress here. A
    /// cluster that has its result ignores the answer, but a restore may have removed the result.
    fn disown(&mut self, dispatch: Dispatch) {
        self.ended.insert(&dispatch);
        self.actions.push(Action::Disown(dispatch));
    }

    /// Stops an attempt, or makes sure that it never starts.
    pub(super) fn stop(
        &mut self,
        dispatch: Dispatch,
        grace: DurationMs,
        lease: Result<(), Refusal>,
    ) {
        let phase = self.phase(&dispatch);
        match phase {
            Some(Phase::Job) => return self.actions.push(Action::CancelJob(dispatch, grace)),
            Some(Phase::Process(_)) => return self.stop_process(&dispatch, grace),
            Some(Phase::Unstarted) => self.cancel(dispatch),
            None => {}
        }
        match lease {
            Err(Refusal::Earlier | Refusal::Replaced) => self.disown(dispatch),
            _ if !self.ended.admits(&dispatch) => self.actions.push(Action::Resend(dispatch)),
            Ok(()) => self.report(dispatch, Report::Unstarted(Outcome::Stopped)),
            Err(refusal) => tracing::info!(%dispatch, %refusal, "ignoring stop request"),
        }
        self.actions.extend(phase.map(|_| Action::Release(dispatch)));
    }

    pub(super) fn refuse(&mut self, dispatch: Dispatch, outcome: Outcome) {
        if matches!(self.phase(&dispatch), Some(Phase::Unstarted)) {
            self.cancel(dispatch);
            self.report(dispatch, Report::Unstarted(outcome));
            self.actions.push(Action::Release(dispatch));
        }
    }

    /// Gives every unstarted attempt back, so that it can run elsewhere.
    pub(super) fn return_unstarted(&mut self) {
        let all: Vec<Dispatch> = self.rows.values().map(|(dispatch, _)| *dispatch).collect();
        for dispatch in all {
            self.refuse(dispatch, Outcome::Returned);
        }
    }

    fn cancel(&mut self, dispatch: Dispatch) {
        self.remove(&dispatch);
        self.actions.push(Action::Cancel(dispatch));
    }
}
