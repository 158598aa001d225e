//! The processor of a machine, which can be taken from its process: SIGSTOP, a quota, swapping.
//!
//! Clocks go on meanwhile, and what is sent to the process waits for it. When it goes on it finds
//! all timers due and all messages there at once, in any order.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use quorate_raft::machine::Turns;

use crate::dice::Dice;

/// A processor. Clones are the same one.
#[derive(Clone, Debug, Default)]
pub(super) struct Cpu(Arc<Mutex<Inner>>);

#[derive(Debug, Default)]
struct Inner {
    /// Steps of tasks until the process stands still.
    stops_in: Option<u64>,
    /// Tasks that have had something to do since.
    waiting: Vec<Waker>,
}

impl Cpu {
    /// Stops the process after so many steps of its tasks: between a sync and its answer, a check
    /// and what was checked for, or wherever else that is.
    pub(super) fn stop_after(&self, steps: u64) {
        self.lock().stops_in.get_or_insert(steps);
    }

    /// Lets the process go on.
    pub(super) fn resume(&self, dice: &mut Dice) {
        let mut inner = self.lock();
        inner.stops_in = None;
        while !inner.waiting.is_empty() {
            let next = dice.index(inner.waiting.len());
            inner.waiting.swap_remove(next).wake();
        }
    }

    /// The turns of a new task.
    pub(super) fn turns(&self) -> Turns {
        let cpu = self.clone();
        Box::new(move |context| cpu.poll_turn(context))
    }

    fn poll_turn(&self, context: &Context<'_>) -> Poll<()> {
        let mut inner = self.lock();
        match &mut inner.stops_in {
            None => {}
            Some(0) => {
                if inner.waiting.is_empty() {
                    tracing::info!("the process stands still");
                }
                inner.waiting.push(context.waker().clone());
                return Poll::Pending;
            }
            Some(steps) => *steps -= 1,
        }
        Poll::Ready(())
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
