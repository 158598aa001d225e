//! Record how far the export of lineage has come.

use serde::{Deserialize, Serialize};

use crate::state::State;
use crate::types::id::{LogIndex, RunId};
use crate::types::lineage::LineageBacklog;
use crate::types::reply::Reply;

/// The most finished runs that wait for the export. Beyond that, the oldest are dropped.
pub const LINEAGE_BACKLOG_MAX: usize = 100_000;

/// Moves the position of the export, so that another leader continues there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordLineage {
    /// `None` ends the export.
    pub position: Option<LogIndex>,
}

impl RecordLineage {
    pub(super) fn apply(self, state: &mut State) -> Reply {
        state.lineage.0 = self.position.map(|position| {
            let mut backlog = state.lineage.0.take().unwrap_or_default();
            backlog.position = backlog.position.max(position);
            backlog.archived.retain(|(changed, _)| *changed > position);
            backlog
        });
        Reply::Done
    }
}

impl State {
    /// Returns the state of the export, if a leader has begun one.
    #[must_use]
    pub fn lineage_backlog(&self) -> Option<&LineageBacklog> {
        self.lineage.as_ref()
    }

    /// Remembers a run that leaves the state before its events have been exported.
    pub(crate) fn owe_lineage(&mut self, run: RunId, changed: LogIndex) {
        let Some(backlog) = self.lineage.0.as_mut().filter(|it| changed > it.position) else {
            return;
        };
        backlog.archived.push_back((changed, run));
        if backlog.archived.len() > LINEAGE_BACKLOG_MAX {
            backlog.archived.pop_front();
            backlog.dropped += 1;
        }
    }
}
