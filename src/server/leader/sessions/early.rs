//! Proposes a report together with the assignments that it enables, so that they share one flush.

use std::time::Duration;

use futures_util::future::join;
use quorate_model::command::ReportTask;
use quorate_model::plan::{Draft, Forecast, ParseCache};
use quorate_model::{Command, Request};
use quorate_raft::{Committed, ProposeError};

use super::Sessions;
use crate::leader::{DEADLINE, planner};

/// How long templates may delay a report.
const RENDER_MAX: Duration = Duration::from_millis(20);

impl Sessions {
    /// Commits a report, and returns its result.
    pub(super) async fn propose_report(
        &self,
        term: u64,
        report: ReportTask,
    ) -> Result<Vec<Committed>, ProposeError> {
        // A report never waits for another plan. The planner then makes its assignments.
        let turn = self.planning.try_lock().ok();
        let assigned = match &turn {
            Some(cache) => self.enabled_by(&report, cache).await,
            None => Vec::new(),
        };
        let _turn = turn.filter(|_| !assigned.is_empty());
        let report = [Command::ReportTask(report).into()];
        let assigned: Vec<Request> = assigned.into_iter().map(Request::from).collect();
        let reporting = self.node.propose_as(term, &report, DEADLINE);
        // If the assignments fail, the planner makes new ones.
        join(reporting, self.node.propose_as(term, &assigned, DEADLINE)).await.0
    }

    async fn enabled_by(&self, report: &ReportTask, cache: &ParseCache) -> Vec<Command> {
        // Listing the workers costs more than a forecast, and cannot happen under the state's lock.
        if self.node.with_state(|state| Forecast::of(state, report).is_none()) {
            return Vec::new();
        }
        let available = self.with_queue_space();
        let draft =
            self.node.with_state(|state| Draft::after(&Forecast::of(state, report)?, &available));
        let Some(draft) = draft.map(|draft| draft.with_cache(cache)) else { return Vec::new() };
        let assigned = tokio::time::timeout(RENDER_MAX, planner::evaluate(draft)).await;
        // The planner defers a task whose secrets are not at hand.
        let assigned = assigned.into_iter().flatten().filter_map(|it| self.await_sources(it));
        let assigned = assigned.filter(|it| !matches!(it, Command::DeferTask(_)));
        self.add_grace(assigned.collect())
    }
}
