//! The queue of finished attempts whose files the replicator has yet to copy.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use quorate_model::{Attempt, RunId, TaskId};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// Maximum number of attempts queued in memory, about 0.5 MB. Any others are found on disk once the
/// queue is empty.
pub(crate) const WAITING_MAX: usize = 16_384;

/// Finished attempts that are not replicated yet.
#[derive(Debug, Default)]
pub(crate) struct ReplicationQueue {
    inner: Mutex<Inner>,
    more: Notify,
    /// Fires when the worker begins to stop.
    pub(crate) hurry: CancellationToken,
}

#[derive(Debug, Default)]
pub(crate) struct Inner {
    /// Attempts with files, in the order in which they finished.
    pub(crate) left: VecDeque<(TaskId, Attempt)>,
    /// Attempts without files.
    pub(crate) nothing: Vec<(TaskId, Attempt)>,
    /// Every attempt on disk without a marker is in `left` or still running.
    pub(crate) is_complete: bool,
    /// That holds only once the current scan of the disk has ended.
    pub(crate) is_scanning: bool,
}

impl ReplicationQueue {
    /// Queues a finished attempt. `has_left` says whether it has any files.
    pub(crate) fn add(&self, task: TaskId, attempt: Attempt, has_left: bool) {
        let mut inner = self.lock();
        let Inner { left, nothing, is_complete, .. } = &mut *inner;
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

    pub(crate) fn is_empty(&self) -> bool {
        let inner = self.lock();
        inner.left.is_empty() && inner.nothing.is_empty()
    }

    /// Returns whether the queue is empty, and the disk has no other attempts to copy.
    pub(crate) fn is_done(&self) -> bool {
        let inner = self.lock();
        inner.is_complete && !inner.is_scanning && inner.left.is_empty() && inner.nothing.is_empty()
    }

    /// Waits until there may be something to do.
    pub(crate) async fn more(&self) {
        loop {
            let more = self.more.notified();
            if !self.is_done() {
                return;
            }
            more.await;
        }
    }

    /// Returns one run's attempts without files.
    pub(crate) fn next_nothing(&self) -> Option<(RunId, Vec<(u32, Attempt)>)> {
        let nothing = &self.lock().nothing;
        let run = nothing.last()?.0.run;
        let own = nothing.iter().filter(|(task, _)| task.run == run);
        Some((run, own.map(|(task, attempt)| (task.index, *attempt)).collect()))
    }

    /// Removes the first `count` attempts of a run that have no files.
    pub(crate) fn remove_nothing(&self, run: RunId, count: usize) {
        let nothing = &mut self.lock().nothing;
        nothing.extract_if(.., |(task, _)| task.run == run).take(count).for_each(drop);
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
