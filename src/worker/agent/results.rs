//! Hands results over between the keepers, the saved files and the outbox.

use std::io;

use super::Agent;
use crate::attempt::Finished;
use crate::lifecycle::Event;
use crate::outbox::reported_dispatch;

impl Agent {
    /// Handles an attempt that has finished and whose log and artifacts are written.
    pub(super) async fn finish(&mut self, finished: Finished) {
        let dispatch = finished.dispatch;
        let files = self.setup.host.logs.end(dispatch.task, dispatch.attempt);
        tracing::debug!(%dispatch, outcome = ?finished.outcome, "attempt finished");
        let (report, workspace) = finished.into_report(files);
        self.apply(Event::Finished(dispatch, Some(Box::new(report)))).await;
        self.setup.counters.ended(self.table.running());
        if self.setup.journal.is_behind() {
            self.unsettled.push(workspace);
        } else {
            self.setup.host.workspaces.put_back(workspace);
        }
    }

    /// Moves the saved results to the outbox. Call it when the keepers have listed their tasks,
    /// because no collector runs then, and before the session starts.
    pub(super) async fn report_saved(&mut self) {
        for report in self.setup.host.results.all() {
            let dispatch = reported_dispatch(&report);
            if !self.table.knows(&dispatch) {
                tracing::info!(%dispatch, "found the saved result of an attempt");
            }
            self.apply(Event::Found(dispatch, Box::new(report))).await;
        }
        if let Err(error) = self.catch_up().and_then(|()| self.setup.host.results.clear()) {
            tracing::warn!(%error, "cannot remove the saved results; they will be reported again");
        }
    }

    /// Persists the reports that are only in memory.
    pub(super) fn catch_up(&mut self) -> io::Result<()> {
        self.setup.journal.catch_up(&self.setup.outbox)?;
        for workspace in self.unsettled.drain(..) {
            self.setup.host.workspaces.put_back(workspace);
        }
        Ok(())
    }

    /// Tells the keepers to forget finished attempts, provided that their reports are persisted.
    /// Otherwise a collector or the next agent has to determine the results again.
    pub(super) async fn forget_settled(&mut self) {
        match self.catch_up() {
            Ok(()) => drop(self.apply(Event::Saved).await),
            Err(error) => {
                tracing::warn!(%error, "cannot save reports; the keeper still has their attempts");
            }
        }
    }
}
