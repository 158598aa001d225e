//! Record the overdue dates of a workflow.

use serde::{Deserialize, Serialize};

use crate::apply::alert;
use crate::apply::output::Output;
use crate::format::Since;
use crate::state::State;
use crate::types::effect::Event;
use crate::types::freshness::Overdue;
use crate::types::id::{LogIndex, Name};
use crate::types::reply::Reply;
use crate::types::run::RunStatus;

/// Records the overdue dates that the leader has found. The entry that begins an overdue period or a new
/// stop also raises its alert, so each has one alert despite leader changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordOverdue {
    /// The workflow name.
    pub workflow: Name,
    /// The last entry that the leader had applied when it looked. Nothing happens if the workflow has
    /// had a new version or a finished run since.
    pub as_of: LogIndex,
    /// `None` if no date is overdue.
    pub overdue: Option<Overdue>,
    /// The dates that have become overdue after a date that is complete, while older ones still are.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub new_stop: Since<6, Option<Box<Overdue>>>,
}

impl RecordOverdue {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Reply {
        let Self { workflow, as_of, overdue, new_stop } = self;
        let overdue = overdue.filter(|it| !it.dates.is_empty());
        let stored = state.workflows.get(&workflow);
        let is_current = stored.is_some_and(|it| it.left.max(it.latest().1.created_index) <= as_of)
            && !state.runs_of(workflow.as_str()).any(
                |(_, run)| matches!(run.status, RunStatus::Ended { mark, .. } if mark.index > as_of),
            );
        let watch = state.watchlist.0.workflows.get_mut(&workflow).filter(|_| is_current);
        let Some(watch) = watch else { return Reply::Done };
        let before = std::mem::replace(&mut watch.overdue, overdue.clone());
        match (before, overdue) {
            (None, Some(overdue)) => alert::overdue(state, &workflow, &overdue),
            (Some(_), None) => state.resolve_overdue(&workflow),
            (Some(before), Some(after))
                if let Some(stop) = new_stop.0.filter(|_| before != after) =>
            {
                alert::overdue(state, &workflow, &stop);
            }
            (None, None) | (Some(_), Some(_)) => {}
        }
        output.events.push(Event::Workflows);
        Reply::Done
    }
}
