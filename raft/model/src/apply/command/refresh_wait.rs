//! Update a wait with the state of its upstream dates.

use serde::{Deserialize, Serialize};

use crate::apply::output::Output;
use crate::apply::wait;
use crate::format::Feature;
use crate::state::State;
use crate::types::id::{LogIndex, TaskId};
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::wait::{Lookup, Progress};

/// Supplies the windows that apply could not decide from one run. Proposed by the planner, which
/// reads the history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefreshWait {
    /// The task. Nothing happens if it no longer waits.
    pub task: TaskId,
    /// The last entry that the planner had seen. A window that has changed since stays due.
    pub as_of: LogIndex,
    /// The progress of each term, in order. A window for the previous date may have grown.
    pub terms: Vec<Progress>,
}

impl RefreshWait {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { task, as_of, terms } = self;
        let Some(awaited) = &state.task(task)?.awaited else { return Ok(Reply::Done) };
        let mut current = awaited.terms.clone();
        let can_widen = state.has(Feature::PreviousDate);
        let found = terms.iter().flat_map(Progress::windows);
        for (window, found) in current.iter_mut().flat_map(Progress::windows_mut).zip(found) {
            let is_same = (window.from, window.to) == (found.from, found.to);
            if is_same && window.due_since().is_some_and(|since| since <= as_of) {
                window.clone_from(found);
            } else if can_widen && !is_same && found.from <= window.from && window.to <= found.to {
                // The dates that join the window may have changed unnoticed.
                (window.from, window.to) = (found.from, found.to);
                window.lookup.0 = Lookup::Due(state.applied());
            }
        }
        wait::set_terms(state, task, current);
        wait::reevaluate(state, output, task);
        Ok(Reply::Done)
    }
}
