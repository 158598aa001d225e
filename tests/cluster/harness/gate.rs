//! Limits how many test clusters run at once.
//!
//! The test runner starts one test per core. Each test runs several processes with timeouts of a
//! few hundred milliseconds, which an overloaded machine would miss.

use std::sync::{Condvar, Mutex, PoisonError};

/// Clusters that may run at once.
const CLUSTERS_MAX: usize = 2;

static FREE: Mutex<usize> = Mutex::new(CLUSTERS_MAX);
static FREED: Condvar = Condvar::new();

/// A permit to use a share of the machine. Released on drop.
#[derive(Debug)]
pub(crate) struct Gate {
    taken: usize,
}

impl Gate {
    /// Waits until one more cluster may run.
    pub(crate) fn one() -> Self {
        Self::take(1)
    }

    /// Takes no share, for tests that mostly sleep.
    pub(crate) fn idle() -> Self {
        Self::take(0)
    }

    /// Waits until nothing else runs.
    pub(crate) fn alone() -> Self {
        Self::take(CLUSTERS_MAX)
    }

    fn take(wanted: usize) -> Self {
        let mut free = FREE.lock().unwrap_or_else(PoisonError::into_inner);
        while *free < wanted {
            free = FREED.wait(free).unwrap_or_else(PoisonError::into_inner);
        }
        *free -= wanted;
        Self { taken: wanted }
    }
}

impl Drop for Gate {
    fn drop(&mut self) {
        *FREE.lock().unwrap_or_else(PoisonError::into_inner) += self.taken;
        FREED.notify_all();
    }
}
