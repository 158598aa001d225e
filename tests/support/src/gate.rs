//! Limits how much of the machine the running tests use.
//!
//! Each test runs several processes with timeouts of a few hundred milliseconds, which an
//! overloaded machine would miss. A test takes shares by its load, so tests that mostly sleep run
//! beside the others. Shares are granted in order of arrival, so a large request cannot starve.

use std::sync::{Condvar, Mutex, PoisonError};
use std::thread::{self, ThreadId};

/// Enough for two clusters and one light test.
const SHARES: usize = 5;

#[derive(Debug)]
struct Queue {
    free: usize,
    next_ticket: u64,
    serving: u64,
    holders: Vec<ThreadId>,
}

static QUEUE: Mutex<Queue> =
    Mutex::new(Queue { free: SHARES, next_ticket: 0, serving: 0, holders: Vec::new() });
static CHANGED: Condvar = Condvar::new();

/// A permit to use a share of the machine. Released on drop.
#[derive(Debug)]
pub struct Gate {
    /// The thread and its shares, if it took any.
    taken: Option<(ThreadId, usize)>,
}

impl Gate {
    /// Takes no share, for tests that mostly sleep and that load cannot fail.
    pub fn idle() -> Self {
        Self { taken: None }
    }

    /// Waits for room for a single node, or for a cluster that mostly sleeps.
    pub fn light() -> Self {
        Self::take(1)
    }

    /// Waits until one more cluster may run.
    pub fn one() -> Self {
        Self::take(2)
    }

    /// Waits for room for a cluster under constant load. Only one of these runs at a time.
    pub fn heavy() -> Self {
        Self::take(3)
    }

    /// Waits until only idle tests run.
    pub fn alone() -> Self {
        Self::take(SHARES)
    }

    fn take(wanted: usize) -> Self {
        let holder = thread::current().id();
        let mut queue = QUEUE.lock().unwrap_or_else(PoisonError::into_inner);
        // A second permit is free: queuing behind a test that waits for the first would deadlock.
        if queue.holders.contains(&holder) {
            return Self::idle();
        }
        let ticket = queue.next_ticket;
        queue.next_ticket += 1;
        while queue.serving != ticket || queue.free < wanted {
            queue = CHANGED.wait(queue).unwrap_or_else(PoisonError::into_inner);
        }
        queue.serving += 1;
        queue.free -= wanted;
        queue.holders.push(holder);
        CHANGED.notify_all();
        Self { taken: Some((holder, wanted)) }
    }
}

impl Drop for Gate {
    fn drop(&mut self) {
        let Some((holder, shares)) = self.taken else { return };
        let mut queue = QUEUE.lock().unwrap_or_else(PoisonError::into_inner);
        queue.free += shares;
        queue.holders.retain(|other| *other != holder);
        CHANGED.notify_all();
    }
}
