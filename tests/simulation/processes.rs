//! A global table of the task processes on all machines.
//!
//! No real cluster offers such a view. It detects two attempts of a task that overlap by even a
//! millisecond, and any attempt that runs without a valid assignment.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_model::{Dispatch, Epoch, TaskId};

/// The process table. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub(crate) struct Processes(Arc<Mutex<Inner>>);

#[derive(Debug, Default)]
struct Inner {
    /// The host and the assignment of each live process, by process number.
    alive: BTreeMap<u64, (String, Dispatch)>,
    begun: u64,
    /// Tasks that have started, and tasks that have started more than once.
    seen: BTreeSet<TaskId>,
    again: BTreeSet<TaskId>,
    attempts: BTreeSet<Dispatch>,
    violations: Vec<String>,
}

/// A running process. Dropping it ends the process.
#[derive(Debug)]
pub(crate) struct Running {
    table: Processes,
    number: u64,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.table.lock().alive.remove(&self.number);
    }
}

impl Processes {
    /// Starts a process.
    pub(crate) fn begin(&self, host: &str, dispatch: Dispatch) -> Running {
        let mut inner = self.lock();
        let Inner { alive, begun, seen, again, attempts, violations } = &mut *inner;
        for (elsewhere, other) in alive.values().filter(|(_, other)| other.task == dispatch.task) {
            violations.push(format!("{dispatch} begins on {host}, {other} runs on {elsewhere}"));
        }
        if !attempts.insert(dispatch) {
            violations.push(format!("{dispatch} begins on {host} for the second time"));
        }
        if !seen.insert(dispatch.task) {
            again.insert(dispatch.task);
        }
        *begun += 1;
        let number = *begun;
        alive.insert(number, (host.to_owned(), dispatch));
        Running { table: self.clone(), number }
    }

    /// Returns the live processes with their hosts.
    pub(super) fn alive(&self) -> Vec<(String, Dispatch)> {
        self.lock().alive.values().cloned().collect()
    }

    /// Returns the number of processes started so far.
    pub(super) fn begun(&self) -> u64 {
        self.lock().begun
    }

    /// Returns whether a process has started under a registration.
    pub(super) fn has_begun_in(&self, epoch: Epoch) -> bool {
        self.lock().attempts.iter().any(|attempt| attempt.epoch == epoch)
    }

    /// Returns the tasks that have started more than once.
    pub(super) fn again(&self) -> BTreeSet<TaskId> {
        self.lock().again.clone()
    }

    /// Returns the overlapping attempts detected so far.
    pub(super) fn violations(&self) -> Vec<String> {
        self.lock().violations.clone()
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
