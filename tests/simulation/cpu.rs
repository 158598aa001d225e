//! Simulates process pauses, as caused by SIGSTOP, CPU quotas or swapping.
//!
//! Clocks keep running during a pause, and incoming messages queue up. When the process resumes,
//! all its timers and messages are ready at once, in random order.
//!
//! A worker's agent has its own thread, which can also pause while the rest of the process runs.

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
    /// The tasks of the second thread that became runnable, while that thread is paused.
    thread_waiting: Option<Vec<Waker>>,
    /// Whether the task that runs now belongs to the second thread.
    is_in_thread: bool,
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

    /// Pauses or resumes the second thread.
    pub(super) fn set_thread_paused(&self, is_paused: bool) {
        let mut inner = self.lock();
        if is_paused {
            inner.thread_waiting.get_or_insert_default();
        } else {
            inner.thread_waiting.take().into_iter().flatten().for_each(Waker::wake);
        }
    }

    /// Returns the gate that a new task passes before each poll. The task belongs to the thread
    /// that spawns it, unless it `is_thread` itself.
    pub(super) fn turns(&self, is_thread: bool) -> Turns {
        let (cpu, is_in_thread) = (self.clone(), is_thread || self.lock().is_in_thread);
        Box::new(move |context| cpu.poll_turn(context, is_in_thread))
    }

    fn poll_turn(&self, context: &Context<'_>, is_in_thread: bool) -> Poll<()> {
        let mut inner = self.lock();
        if let Some(waiting) = inner.thread_waiting.as_mut().filter(|_| is_in_thread) {
            waiting.push(context.waker().clone());
            return Poll::Pending;
        }
        inner.is_in_thread = is_in_thread;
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
