//! The queue of finished attempts whose files the replicator has yet to copy.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use quorate_model::{Attempt, RunId, TaskId};
use tokio::sync::Notify;

/// Maximum number of attempts queued in memory, about 0.5 MB. Any others are found on disk once the
/// queue is empty.
pub(crate) const WAITING_MAX: usize = 16_384;

/// Finished attempts that are not replicated yet.
#[derive(Debug, Default)]
pub(crate) struct ReplicationQueue {
    inner: Mutex<Inner>,
    more: Notify,
}

#[derive(Debug, Default)]
pub(crate) struct Inner {
    /// Attempts with files, in the order in which they finished.
    pub(crate) left: VecDeque<(TaskId, Attempt)>,
    /// Attempts without files.
    pub(crate) nothing: Vec<(TaskId, Attempt)>,
    /// Every attempt on disk without a marker is in `left` or still running.
    pub(crate) is_complete: bool,
}

impl ReplicationQueue {
    /// Queues a finished attempt. `has_left` says whether it has any files.
    pub(crate) fn add(&self, task: TaskId, attempt: Attempt, has_left: bool) {
        let mut inner = self.lock();
        let Inner { left, nothing, is_complete } = &mut *inner;
        if has_left && left.len() < WAITING_MAX {
            left.push_back((task, attempt));
        } else if has_left {
            *is_complete = false;
        } else if nothing.len() < WAITING_MAX {
            nothing.push((task, attempt));
        }
        drop(inner);
        self.more.notify_one();
    }

    /// Returns the number of queued attempts whose files exist only on this worker.
    pub(crate) fn len(&self) -> usize {
        self.lock().left.len()
    }

    /// Waits until there may be something to do.
    pub(crate) async fn more(&self) {
        loop {
            let more = self.more.notified();
            let is_idle = {
                let inner = self.lock();
                inner.is_complete && inner.left.is_empty() && inner.nothing.is_empty()
            };
            if !is_idle {
                return;
            }
            more.await;
        }
    }

    /// Removes and returns one run's attempts without files.
    pub(crate) fn take_nothing(&self) -> Option<(RunId, Vec<(u32, Attempt)>)> {
        let nothing = &mut self.lock().nothing;
        let run = nothing.last()?.0.run;
        let taken = nothing.extract_if(.., |(task, _)| task.run == run);
        Some((run, taken.map(|(task, attempt)| (task.index, attempt)).collect()))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
