//! The life cycle of the attempts on a worker, without I/O.
//!
//! One [`Table`] knows every attempt. [`Table::step`] takes an [`Event`] and returns the
//! [`Action`]s that the agent must take, in order.
//!
//! ```text
//!   order ──► Unstarted ──► Process ──┐
//!     │           └───────────────────┼──► ended, with a report
//!     └─────► Job ────────────────────┘
//! ```
//! After a restart, the outbox file lists the ended attempts, and the keepers list the processes.

mod ended;
mod event;
mod orders;
mod processes;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use quorate_model::command::ReportTask;
use quorate_model::workflow::OnMasterLoss;
use quorate_model::{Dispatch, DurationMs, FencingToken, Outcome, TaskId};

use crate::keeper::Key;
use ended::Ended;

pub(crate) use event::{Action, Begin, Event, Order, Report};

type Id = (TaskId, FencingToken);

fn id(dispatch: &Dispatch) -> Id {
    (dispatch.task, dispatch.token)
}

/// See the [module](self).
#[derive(Clone, Debug, Default)]
pub(crate) struct Table {
    slots: usize,
    is_draining: bool,
    /// The attempts that have no result yet.
    rows: BTreeMap<Id, (Dispatch, Phase)>,
    /// An index of the rows that are processes.
    by_key: BTreeMap<Key, Id>,
    /// The number of rows that are jobs.
    jobs: usize,
    ended: Ended,
    /// The ended attempts that their keepers still hold.
    settled: Vec<(OnMasterLoss, Key)>,
    next_key: u64,
    /// The actions of the current step.
    actions: Vec<Action>,
}

#[derive(Clone, Copy, Debug)]
enum Phase {
    /// It has a slot, and waits for its files, its keeper or a resource.
    Unstarted,
    Process(Process),
    Job,
}

#[derive(Clone, Copy, Debug)]
struct Process {
    key: Key,
    of: OnMasterLoss,
    /// It was sent to its keeper, or the keeper has listed it since the last reconnect.
    is_held: bool,
    /// It is gone, and its outcome is being determined.
    has_exited: bool,
    /// The grace period, if it was asked to stop.
    stop: Option<DurationMs>,
    /// No registration covers it any more.
    is_condemned: bool,
}

impl Table {
    /// Creates the table of an agent whose predecessors have reported these attempts. Even after a
    /// report is committed, a keeper may list its attempt, and an older start order may be queued.
    pub(crate) fn new(slots: usize, reported: impl IntoIterator<Item = Dispatch>) -> Self {
        let mut table = Self { slots, ..Self::default() };
        reported.into_iter().for_each(|dispatch| table.ended.insert(&dispatch));
        table
    }

    /// Applies an event. At most one action is a [`Begin`], and it comes last.
    pub(crate) fn step(&mut self, event: Event) -> Vec<Action> {
        match event {
            Event::Start(order) => self.start(order),
            Event::Retry(order) => {
                if matches!(self.phase(&order.dispatch), Some(Phase::Unstarted)) {
                    self.remove(&order.dispatch);
                    self.start(order);
                }
            }
            Event::Refuse(dispatch, outcome) => self.refuse(dispatch, outcome),
            Event::Stop { dispatch, grace, lease } => self.stop(dispatch, grace, lease),
            Event::Abandon(dispatch, grace) => self.stop_process(&dispatch, grace),
            Event::Condemn(dispatch) => self.condemn(&dispatch),
            Event::Quiesce { all } => self.quiesce(all),
            Event::Drain => {
                self.is_draining = true;
                self.return_unstarted();
            }
            Event::DrainOver(grace) => self.stop_processes(grace),
            Event::Launch { dispatch, key, of } => self.launch(dispatch, key, of),
            Event::Unsent(of, keys) => self.settled.extend(keys.into_iter().map(|key| (of, key))),
            Event::Welcome(of) => self.await_list(of),
            Event::Held { of, key, dispatch } => self.hold(of, key, dispatch),
            Event::Listed(of) => self.end_list(of),
            Event::Replaced(of) => drop(self.take_settled(of)),
            Event::Gone { of, key, termination } => self.conclude(of, key, termination),
            Event::Finished(dispatch, report) => self.finish(dispatch, report),
            Event::Found(dispatch, report) => {
                if !self.knows(&dispatch) {
                    self.report(dispatch, Report::Result(report));
                }
            }
            Event::Saved => self.forget_settled(),
        }
        std::mem::take(&mut self.actions)
    }

    /// Returns whether this exact attempt is in progress or has ended.
    pub(crate) fn knows(&self, dispatch: &Dispatch) -> bool {
        self.phase(dispatch).is_some() || self.ended.has(dispatch)
    }

    /// Returns the number of processes and jobs.
    pub(crate) fn running(&self) -> usize {
        self.by_key.len() + self.jobs
    }

    /// Returns whether the keeper for `of` tasks runs any attempt.
    pub(crate) fn has_any(&self, of: OnMasterLoss) -> bool {
        self.processes().any(|(_, process)| process.of == of)
    }

    /// Returns whether a keeper has yet to list an attempt, or has lost it.
    pub(crate) fn has_unconfirmed(&self) -> bool {
        self.processes().any(|(_, process)| !process.is_held)
    }

    /// Returns whether an attempt that no registration covers has yet to end.
    pub(crate) fn has_condemned(&self) -> bool {
        self.processes().any(|(_, process)| process.is_condemned)
    }

    pub(crate) fn is_process(&self, dispatch: &Dispatch) -> bool {
        matches!(self.phase(dispatch), Some(Phase::Process(_)))
    }

    pub(crate) fn dispatch_of(&self, key: Key) -> Option<Dispatch> {
        Some(self.rows.get(self.by_key.get(&key)?)?.0)
    }

    /// Allocates a key that no keeper holds.
    pub(crate) fn new_key(&mut self) -> Key {
        self.next_key += 1;
        Key(self.next_key - 1)
    }

    /// Notes a key that an earlier agent allocated.
    pub(crate) fn reserve_key(&mut self, key: Key) {
        self.next_key = self.next_key.max(key.0 + 1);
    }

    fn phase(&self, dispatch: &Dispatch) -> Option<Phase> {
        self.rows.get(&id(dispatch)).map(|(_, phase)| *phase)
    }

    fn processes(&self) -> impl Iterator<Item = (Dispatch, Process)> {
        self.by_key.values().filter_map(|id| match self.rows.get(id)? {
            (dispatch, Phase::Process(process)) => Some((*dispatch, *process)),
            (_, Phase::Unstarted | Phase::Job) => None,
        })
    }

    fn process_mut(&mut self, dispatch: &Dispatch) -> Option<&mut Process> {
        match self.rows.get_mut(&id(dispatch))? {
            (_, Phase::Process(process)) => Some(process),
            (_, Phase::Unstarted | Phase::Job) => None,
        }
    }

    fn insert(&mut self, dispatch: Dispatch, phase: Phase) {
        match phase {
            Phase::Unstarted => {}
            Phase::Process(process) => drop(self.by_key.insert(process.key, id(&dispatch))),
            Phase::Job => self.jobs += 1,
        }
        self.rows.insert(id(&dispatch), (dispatch, phase));
    }

    fn remove(&mut self, dispatch: &Dispatch) -> Option<Phase> {
        let (_, phase) = self.rows.remove(&id(dispatch))?;
        match phase {
            Phase::Unstarted => {}
            Phase::Process(process) => drop(self.by_key.remove(&process.key)),
            Phase::Job => self.jobs -= 1,
        }
        Some(phase)
    }

    fn finish(&mut self, dispatch: Dispatch, mut report: Option<Box<ReportTask>>) {
        if let Some(Phase::Process(process)) = self.remove(&dispatch) {
            self.settled.push((process.of, process.key));
            // The next registration marks a killed attempt as lost. Any other result must precede
            // it, and it implies nothing about an attempt that may outlive the lease.
            if process.is_condemned && process.of == OnMasterLoss::Stop {
                report.take_if(|it| {
                    matches!(it.outcome, Outcome::Lost | Outcome::Stopped) && it.calls.is_empty()
                });
            }
        }
        match report {
            Some(report) => self.report(dispatch, Report::Result(report)),
            None => self.ended.insert(&dispatch),
        }
        self.actions.push(Action::Release(dispatch));
    }

    fn report(&mut self, dispatch: Dispatch, report: Report) {
        self.ended.insert(&dispatch);
        self.actions.push(Action::Report(dispatch, report));
    }
}
