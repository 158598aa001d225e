//! Requests about jobs that wait for the leader's answer.
//!
//! The session sends each request again, on any connection, until it is answered or its caller
//! stops waiting. Unlike a report, a request is not stored: a later agent starts from the committed
//! state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_model::command::{RecordCalls, UpdateJob};
use quorate_model::format::Since;
use quorate_runtime::protocol::job::JobVerdict;
use quorate_runtime::protocol::journal::{JournalAnswer, JournalRequest, StepRequest};
use quorate_runtime::protocol::messages::{FromWorker, ToWorker};
use tokio::sync::{Notify, Semaphore, oneshot};
use tokio::time::Instant;

/// How long to wait for an answer before resending. This is longer than a leader needs to commit.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// Maximum number of unanswered requests. More could crowd out the lease renewals.
const PENDING_MAX: usize = 64;

/// See the [module](self).
#[derive(Debug)]
pub(crate) struct Requests {
    inner: Mutex<Inner>,
    news: Notify,
    room: Semaphore,
}

#[derive(Debug, Default)]
struct Inner {
    pending: BTreeMap<u64, Pending>,
    /// The requests to send on the current connection.
    unsent: BTreeSet<u64>,
    next: u64,
}

#[derive(Debug)]
struct Pending {
    message: FromWorker,
    answer: oneshot::Sender<ToWorker>,
    sent_at: Instant,
}

/// Withdraws a request when its caller stops waiting.
struct Withdrawal<'a>(&'a Requests, u64);

impl Drop for Withdrawal<'_> {
    fn drop(&mut self) {
        let mut inner = self.0.lock();
        inner.pending.remove(&self.1);
        inner.unsent.remove(&self.1);
    }
}

impl Default for Requests {
    fn default() -> Self {
        Self { inner: Mutex::default(), news: Notify::new(), room: Semaphore::new(PENDING_MAX) }
    }
}

impl Requests {
    /// Sends the message that `build` makes from a new request number, and waits for the answer.
    pub(super) async fn ask(&self, build: impl FnOnce(u64) -> FromWorker) -> ToWorker {
        let _room = self.room.acquire().await;
        let (answer, answered) = oneshot::channel();
        let _withdrawal = {
            let mut inner = self.lock();
            inner.next += 1;
            let number = inner.next;
            let pending = Pending { message: build(number), answer, sent_at: Instant::now() };
            inner.pending.insert(number, pending);
            inner.unsent.insert(number);
            Withdrawal(self, number)
        };
        self.news.notify_one();
        answered.await.expect("only an answer or its caller removes a request")
    }

    /// Asks the leader to commit a change to a job. Also returns whether another worker suits it.
    pub(crate) async fn update(&self, update: UpdateJob) -> (JobVerdict, bool) {
        loop {
            let update = update.clone();
            let asked = self.ask(|sequence| FromWorker::UpdateJob { sequence, update });
            if let ToWorker::JobUpdated { verdict, has_other_worker, .. } = asked.await {
                return (verdict, *has_other_worker);
            }
        }
    }

    /// Asks the leader to commit changes to the journal of a flow, or to read it.
    pub(crate) async fn journal(
        &self,
        record: RecordCalls,
        (read_from, step): (Option<u32>, Option<StepRequest>),
    ) -> JournalAnswer {
        loop {
            let (record, step) = (record.clone(), Since(step.clone()));
            let request = |sequence| JournalRequest { sequence, record, read_from, step };
            let asked = self.ask(|sequence| FromWorker::Journal(Box::new(request(sequence))));
            if let ToWorker::Journal(answer) = asked.await {
                return *answer;
            }
        }
    }

    /// Passes on the leader's answer to a request.
    pub(crate) fn answered(&self, number: u64, answer: ToWorker) {
        if let Some(pending) = self.lock().pending.remove(&number) {
            // The caller may be about to withdraw the request.
            let _ = pending.answer.send(answer);
        }
    }

    /// Waits until [`next_to_send`](Self::next_to_send) may have something.
    pub(crate) async fn news(&self) {
        self.news.notified().await;
    }

    /// Returns the next request to send.
    pub(crate) fn next_to_send(&self) -> Option<FromWorker> {
        let mut inner = self.lock();
        loop {
            let number = inner.unsent.pop_first()?;
            if let Some(pending) = inner.pending.get_mut(&number) {
                pending.sent_at = Instant::now();
                return Some(pending.message.clone());
            }
        }
    }

    /// Requeues all requests for a new connection.
    pub(crate) fn send_all_again(&self) {
        self.send_again(|_| true);
    }

    /// Requeues the requests whose answer is overdue.
    pub(crate) fn send_late_ones_again(&self) {
        self.send_again(|pending| pending.sent_at.elapsed() > ANSWER_MAX);
    }

    fn send_again(&self, is_due: impl Fn(&Pending) -> bool) {
        let mut inner = self.lock();
        let Inner { pending, unsent, .. } = &mut *inner;
        let due = pending.iter().filter(|(_, pending)| is_due(pending));
        unsent.extend(due.map(|(number, _)| *number));
        if !unsent.is_empty() {
            self.news.notify_one();
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        // No code panics partway through a change, so poisoning is harmless.
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
