//! Follows the attempts that keepers hold.

use quorate_model::workflow::OnMasterLoss;
use quorate_model::{Dispatch, DurationMs};

use super::{Action, Begin, Phase, Process, Table};
use crate::keeper::{Key, Termination};

impl Process {
    fn new(key: Key, of: OnMasterLoss) -> Self {
        Self { key, of, is_held: true, has_exited: false, stop: None, is_condemned: false }
    }
}

impl Table {
    pub(super) fn launch(&mut self, dispatch: Dispatch, key: Key, of: OnMasterLoss) {
        if matches!(self.phase(&dispatch), Some(Phase::Unstarted)) {
            self.insert(dispatch, Phase::Process(Process::new(key, of)));
            let forget = self.take_settled(of);
            self.actions.push(Action::Begin(Begin::Spawn { forget }));
        }
    }

    pub(super) fn await_list(&mut self, of: OnMasterLoss) {
        for (_, phase) in self.rows.values_mut() {
            if let Phase::Process(process) = phase {
                process.is_held &= process.of != of;
            }
        }
    }

    pub(super) fn hold(&mut self, of: OnMasterLoss, key: Key, dispatch: Option<Dispatch>) {
        self.reserve_key(key);
        if let Some(process) = self.dispatch_of(key).and_then(|it| self.process_mut(&it)) {
            process.is_held = true;
            return;
        }
        // An earlier agent may have reported the attempt, and exited before it told the keeper.
        if self.settled.contains(&(of, key)) || dispatch.is_some_and(|it| self.knows(&it)) {
            return;
        }
        if let Some(dispatch) = dispatch {
            self.insert(dispatch, Phase::Process(Process::new(key, of)));
        }
        self.actions.push(Action::Begin(Begin::Adopt));
    }

    /// Any attempt that the keeper did not list is lost. It may have missed stop orders too.
    pub(super) fn end_list(&mut self, of: OnMasterLoss) {
        let own: Vec<Process> = self.processes().map(|it| it.1).filter(|it| it.of == of).collect();
        for Process { key, is_held, stop, is_condemned, .. } in own {
            if !is_held {
                self.conclude(of, key, Termination::KeeperLost);
            }
            let grace = if is_condemned { Some(DurationMs(0)) } else { stop };
            self.actions.extend(grace.map(|grace| Action::Kill { of, key, grace }));
        }
    }

    pub(super) fn conclude(&mut self, of: OnMasterLoss, key: Key, termination: Termination) {
        let Some(dispatch) = self.dispatch_of(key) else {
            // The attempt has ended already, so the keeper can forget it.
            if matches!(termination, Termination::Exited(_)) && !self.settled.contains(&(of, key)) {
                self.settled.push((of, key));
            }
            return;
        };
        if matches!(termination, Termination::KeeperLost) {
            // No attempt starts until this one has ended, so it must not wait for anything.
            self.actions.push(Action::Interrupt(dispatch));
        }
        if let Some(process) = self.process_mut(&dispatch).filter(|it| !it.has_exited) {
            process.has_exited = true;
            self.actions.push(Action::Conclude(dispatch, termination));
        }
    }

    pub(super) fn stop_process(&mut self, dispatch: &Dispatch, grace: DurationMs) {
        let Some(process) = self.process_mut(dispatch) else { return };
        process.stop = Some(grace);
        let Process { key, of, .. } = *process;
        self.actions.extend([Action::Interrupt(*dispatch), Action::Kill { of, key, grace }]);
    }

    pub(super) fn stop_processes(&mut self, grace: DurationMs) {
        let all: Vec<Dispatch> = self.processes().map(|(dispatch, _)| dispatch).collect();
        for dispatch in all {
            self.stop_process(&dispatch, grace);
        }
    }

    pub(super) fn condemn(&mut self, dispatch: &Dispatch) {
        if let Some(process) = self.process_mut(dispatch) {
            tracing::warn!(%dispatch, "the cluster does not know this attempt; killing it");
            process.is_condemned = true;
            self.stop_process(dispatch, DurationMs(0));
        }
    }

    /// Condemns the processes that must not outlive the registration, or all of them. That includes
    /// those that have exited, whose results must precede the next registration.
    pub(super) fn quiesce(&mut self, all: bool) {
        self.return_unstarted();
        let mut running = 0;
        for (dispatch, phase) in self.rows.values_mut() {
            if let Phase::Process(process) = phase
                && (all || process.of == OnMasterLoss::Stop || process.has_exited)
            {
                process.is_condemned = true;
                self.actions.push(Action::Interrupt(*dispatch));
                running += 1;
            }
        }
        if running > 0 {
            tracing::warn!(running, "the worker is no longer registered; killing running tasks");
            self.actions.push(Action::KillAll(OnMasterLoss::Stop));
            self.actions.extend(all.then_some(Action::KillAll(OnMasterLoss::Continue)));
        }
    }

    pub(super) fn forget_settled(&mut self) {
        for of in [OnMasterLoss::Stop, OnMasterLoss::Continue] {
            let keys = self.take_settled(of);
            if !keys.is_empty() {
                self.actions.push(Action::Forget(of, keys));
            }
        }
    }

    pub(super) fn take_settled(&mut self, of: OnMasterLoss) -> Vec<Key> {
        self.settled.extract_if(.., |(kind, _)| *kind == of).map(|(_, key)| key).collect()
    }
}
