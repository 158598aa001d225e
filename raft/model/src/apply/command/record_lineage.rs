//! Record how far the export of lineage has come.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use crate::state::State;
use crate::types::id::{LogIndex, RunId};
use crate::types::reply::Reply;

/// The most finished runs that wait for the export. Beyond that, the oldest are dropped.
pub const LINEAGE_BACKLOG_MAX: usize = 100_000;

/// The events that have not been exported. The runs themselves hold them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LineageBacklog {
    /// The events up to this entry have been delivered.
    pub position: LogIndex,
    /// The runs that have left the state with later events, each with the entry of its last change.
    pub archived: VecDeque<(LogIndex, RunId)>,
    /// How many runs were dropped.
    pub dropped: u64,
}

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
