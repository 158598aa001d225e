//! The agent's deadlines, and the callers who wait for attempts to end.

use quorate_raft::platform;
use tokio::time::Instant;

use super::{Agent, Setup};
use crate::attempt::controls::Drain;
use crate::lifecycle::Event;

impl Agent {
    pub(super) fn next_timer(&self) -> Option<Instant> {
        let waiting = self.waiting.iter().map(|waiting| waiting.until).min();
        let timers = [self.drain_until(), waiting, self.setup.journal.sync_due()];
        timers.into_iter().flatten().min()
    }

    /// When a drain stops the remaining tasks. `None` until the keepers have listed their tasks.
    fn drain_until(&self) -> Option<Instant> {
        self.drain.as_ref().filter(|_| self.has_reconciled)?.until
    }

    pub(super) async fn tick(&mut self) {
        let now = Instant::now();
        let is_due = |at: Option<Instant>| at.is_some_and(|at| at <= now);
        if is_due(self.setup.journal.sync_due()) {
            self.sync();
            self.forget_settled().await;
        }
        let overdue = self.waiting.iter().filter(|waiting| waiting.until <= now);
        self.give_back(overdue.map(|waiting| waiting.start.dispatch).collect()).await;
        if is_due(self.drain_until()) {
            self.drain.as_mut().map(|drain| drain.until.take());
            self.jobs.drain(Drain::Due);
            self.apply(Event::DrainOver(self.setup.kill_after)).await;
        }
    }

    /// Starts a background fsync of the outbox if it needs one.
    fn sync(&mut self) {
        let Setup { outbox, journal, .. } = &mut self.setup;
        if let Some(file) = journal.take_unsynced(outbox) {
            let sync = platform::blocking(move || {
                if let Err(error) = file.sync() {
                    tracing::error!(%error, "cannot fsync pending reports to disk");
                }
            });
            platform::spawn(sync);
        }
    }

    pub(super) fn notify_waiters(&mut self) {
        // The receivers may have been dropped.
        if !self.quiesce.is_empty() && !self.table.has_condemned() && !self.jobs.has_outdated() {
            for done in self.quiesce.drain(..) {
                let _ = done.send(());
            }
        }
        if self.has_reconciled
            && self.table.running() == 0
            && self.programs.is_empty()
            && let Some(done) = self.drain.as_mut().and_then(|drain| drain.done.take())
        {
            let _ = done.send(());
        }
    }
}
