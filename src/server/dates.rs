//! Reads the state of dates on a node.

use std::ops::Range;

use quorate_model::plan::DateSource;
use quorate_model::{ArchivedRun, Name, RunId, RunRecord, State, UnixMs};
use quorate_raft::Node;

/// A node's state and history, for [`Dates`](quorate_model::plan::Dates).
pub(crate) struct NodeDates<'a>(pub(crate) &'a Node);

impl DateSource for NodeDates<'_> {
    fn with_state(&self, read: &mut dyn FnMut(&State)) {
        self.0.with_state(read);
    }

    fn archived(
        &self,
        workflow: &Name,
        range: Range<UnixMs>,
        dates_max: usize,
    ) -> Result<Vec<RunRecord>, String> {
        self.0.history().date_records(workflow, range, dates_max).map_err(|error| error.0)
    }

    fn run(&self, id: RunId) -> Result<Option<ArchivedRun>, String> {
        let live = self.0.with_state(|state| state.live_run(id));
        live.map_or_else(|| self.0.history().get(id), |run| Ok(Some(run)))
            .map_err(|it| it.to_string())
    }
}
