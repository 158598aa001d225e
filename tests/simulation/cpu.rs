//! Simulates process pauses, as caused by SIGSTOP, CPU quotas or swapping.
//!
//! Clocks keep running during a pause, and incoming messages queue up. When the process resumes,
//! all its timers and messages are ready at once, in random order.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use quorate_raft::platform::Turns;

use crate::rng::Rng;

/// A simulated CPU. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub(super) struct Cpu(Arc<Mutex<Inner>>);

#[derive(Debug, Default)]
struct Inner {
    /// The number of task polls left before the process pauses.
    stops_in: Option<u64>,
    /// Tasks that became runnable during the pause.
    waiting: Vec<Waker>,
}

impl Cpu {
    /// Pauses the process after `steps` task polls. The pause can land anywhere, such as between a
    /// sync and its acknowledgement, or between a check and the action that it guards.
    pub(super) fn stop_after(&self, steps: u64) {
        self.lock().stops_in.get_or_insert(steps);
    }

    /// Whether the process is paused, or is about to be.
    pub(super) fn is_stopping(&self) -> bool {
        self.lock().stops_in.is_some()
    }

    /// Resumes the process.
    pub(super) fn resume(&self, rng: &mut Rng) {
        let mut inner = self.lock();
        inner.stops_in = None;
        while !inner.waiting.is_empty() {
            let next = rng.index(inner.waiting.len());
            inner.waiting.swap_remove(next).wake();
        }
    }

    /// Returns the gate that a new task passes before each poll.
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
                    tracing::info!("the process is paused");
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
