//! The outbox: task reports that are not committed yet.
//!
//! A report is sent immediately and resent on every new connection, until a leader confirms that it
//! is committed or never will be. It is also written to a file, off the critical path. A healthy
//! cluster answers faster than an fsync, so the file is synced only for reports that have been
//! pending for a while.

pub mod journal;
mod saved;

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_model::command::ReportTask;
use quorate_model::{Dispatch, Outcome};
use tokio::sync::Notify;
use tokio::time::Instant;

pub(crate) use journal::Journal;
pub use saved::SavedResults;

/// How long to wait for an acknowledgement before resending a report. This is longer than a leader
/// needs to commit.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// Returns the attempt that a report is about.
pub(crate) fn reported_dispatch(report: &ReportTask) -> Dispatch {
    let &ReportTask { task, attempt, token, worker, epoch, .. } = report;
    Dispatch { task, attempt, token, worker, epoch }
}

/// Whether a report must be on disk before it is sent.
///
/// A result need not wait, because its keeper still has the attempt. But if the attempt may not
/// have started, only the disk stops the next agent from starting it while the report frees its task.
pub(crate) fn is_saved_first(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Returned | Outcome::Stopped | Outcome::Lost | Outcome::Broken { .. })
}

fn is_of(report: &ReportTask, dispatch: &Dispatch) -> bool {
    (report.task, report.attempt, report.token) == (dispatch.task, dispatch.attempt, dispatch.token)
}

/// The reports, shared by the agent that adds to them and the session that sends them.
///
/// Their number is bounded. A task has at most one running attempt, so there is at most one report
/// per slot for each registration that ended without acknowledgements.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    inner: Mutex<Inner>,
    news: Notify,
    emptied: Notify,
}

#[derive(Debug, Default)]
struct Inner {
    pending: BTreeMap<u64, Waiting>,
    /// Reports to send on the current connection.
    queue: VecDeque<u64>,
    next: u64,
}

/// An uncommitted report.
#[derive(Debug)]
struct Waiting {
    report: ReportTask,
    /// When the report was sent on the current connection.
    sent_at: Option<Instant>,
}

impl From<ReportTask> for Waiting {
    fn from(report: ReportTask) -> Self {
        Self { report, sent_at: None }
    }
}

impl Outbox {
    /// Opens the outbox in `dir` and loads its pending reports.
    ///
    /// # Errors
    ///
    /// If the file cannot be read or written.
    pub(crate) fn open(dir: &Path) -> io::Result<(Self, Journal)> {
        let (journal, pending) = Journal::open(dir)?;
        let next = pending.last_key_value().map_or(1, |(last, _)| last + 1);
        if !pending.is_empty() {
            tracing::info!(reports = pending.len(), "found uncommitted reports in the outbox");
        }
        let pending = pending.into_iter().map(|(sequence, report)| (sequence, report.into()));
        let pending = pending.collect();
        let inner = Mutex::new(Inner { pending, queue: VecDeque::new(), next });
        Ok((Self { inner, news: Notify::new(), emptied: Notify::new() }, journal))
    }

    /// Returns the sequence number of the next report. Only the agent's thread adds reports.
    pub(crate) fn next_sequence(&self) -> u64 {
        self.lock().next
    }

    /// Queues a report and returns its sequence number.
    pub(crate) fn add(&self, report: ReportTask) -> u64 {
        let mut inner = self.lock();
        let sequence = inner.next;
        inner.next += 1;
        inner.pending.insert(sequence, report.into());
        inner.queue.push_back(sequence);
        drop(inner);
        self.news.notify_one();
        sequence
    }

    /// Waits until [`next_to_send`](Self::next_to_send) may have something.
    pub(crate) async fn news(&self) {
        self.news.notified().await;
    }

    /// Returns the next report to send. Each is returned once per connection unless requeued.
    pub(crate) fn next_to_send(&self) -> Option<(u64, ReportTask)> {
        let mut inner = self.lock();
        loop {
            let sequence = inner.queue.pop_front()?;
            if let Some(waiting) = inner.pending.get_mut(&sequence) {
                waiting.sent_at = Some(Instant::now());
                return Some((sequence, waiting.report.clone()));
            }
        }
    }

    /// Requeues all pending reports for a new connection.
    pub(crate) fn send_all_again(&self) {
        let mut inner = self.lock();
        inner.queue = inner.pending.keys().copied().collect();
        drop(inner);
        self.news.notify_one();
    }

    /// Requeues reports whose acknowledgement is overdue. A leader that could not commit a report
    /// in time does not respond, and may have dropped it.
    pub(crate) fn send_late_ones_again(&self) {
        let mut inner = self.lock();
        let Inner { pending, queue, .. } = &mut *inner;
        let is_late = |waiting: &Waiting| {
            waiting.sent_at.is_some_and(|sent_at| sent_at.elapsed() > ANSWER_MAX)
        };
        for (&sequence, waiting) in pending.iter_mut().filter(|(_, waiting)| is_late(waiting)) {
            waiting.sent_at = None;
            queue.push_back(sequence);
        }
        drop(inner);
        self.news.notify_one();
    }

    /// Returns whether the report of an attempt is pending.
    pub(crate) fn has(&self, dispatch: &Dispatch) -> bool {
        self.lock().pending.values().any(|waiting| is_of(&waiting.report, dispatch))
    }

    /// Requeues the report of an attempt. Returns `false` if there is none.
    pub(crate) fn send_again(&self, dispatch: &Dispatch) -> bool {
        let mut inner = self.lock();
        let found = inner.pending.iter().find(|(_, waiting)| is_of(&waiting.report, dispatch));
        let Some(sequence) = found.map(|(&sequence, _)| sequence) else { return false };
        if !inner.queue.contains(&sequence) {
            inner.queue.push_back(sequence);
        }
        drop(inner);
        self.news.notify_one();
        true
    }

    /// Removes a report that is committed or never will be.
    pub(crate) fn recorded(&self, sequence: u64) {
        let mut inner = self.lock();
        inner.pending.remove(&sequence);
        if inner.pending.is_empty() {
            self.emptied.notify_waiters();
        }
    }

    /// Waits until no report is pending.
    pub(crate) async fn emptied(&self) {
        loop {
            let emptied = self.emptied.notified();
            if self.len() == 0 {
                return;
            }
            emptied.await;
        }
    }

    /// Returns all pending reports with their sequence numbers.
    pub(crate) fn pending(&self) -> Vec<(u64, ReportTask)> {
        let inner = self.lock();
        let pending = inner.pending.iter();
        pending.map(|(&sequence, waiting)| (sequence, waiting.report.clone())).collect()
    }

    /// Returns whether a report is pending.
    pub(crate) fn is_pending(&self, sequence: u64) -> bool {
        self.lock().pending.contains_key(&sequence)
    }

    /// Returns the number of pending reports.
    pub(crate) fn len(&self) -> usize {
        self.lock().pending.len()
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        // No code panics partway through a change, so poisoning is harmless.
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
