//! The most recently read runs.
//!
//! A large run is slow to read and decode, and is needed once for each of its logs and artifacts.
//! Other runs come in between, for example when the items of a loop come from several reruns.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use quorate_model::{ArchivedRun, RunId};

const RUNS_MAX: usize = 4;

type Slot = Arc<OnceLock<ArchivedRun>>;

/// The most recently read run is first.
#[derive(Debug, Default)]
pub(super) struct RecentRuns(Mutex<Vec<(RunId, Slot)>>);

impl RecentRuns {
    /// Returns the place for a run. Take it before reading the run, so that a concurrent write
    /// discards the outdated value.
    pub(super) fn slot(&self, id: RunId) -> Slot {
        let mut slots = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let found = slots.iter().position(|(run, _)| *run == id);
        let slot = found.map(|at| slots.remove(at).1).unwrap_or_default();
        slots.insert(0, (id, Arc::clone(&slot)));
        slots.truncate(RUNS_MAX);
        slot
    }

    pub(super) fn clear(&self) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }

    /// Must be called after every write or deletion of a run.
    pub(super) fn forget(&self, id: RunId) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).retain(|(run, _)| *run != id);
    }
}
