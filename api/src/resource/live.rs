//! Reads live runs through the state's index, so that a page or a count does not scan all of them.

use std::ops::ControlFlow;

use quorate_model::{Name, Run, RunId, RunKey, RunPhase, RunSelection, State};
use quorate_wire::view::RunState;

use crate::server::caller::Caller;
use crate::server::context::AppState;

/// Live runs visited per lock acquisition. This blocks apply for well under a millisecond.
const VISITED_MAX: usize = 1_000;

/// The filters on live runs that the index applies. An empty list matches everything.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LiveQuery<'a> {
    /// Only runs that this caller may read.
    pub(crate) caller: &'a Caller,
    pub(crate) workflows: &'a [Name],
    pub(crate) states: &'a [RunState],
    /// Include child runs that a task of another run waits for.
    pub(crate) children: bool,
    /// Only runs with a task that waits for approval or a manual decision.
    pub(crate) asking: bool,
}

impl LiveQuery<'_> {
    /// Returns the number of matching live runs.
    pub(crate) fn count(self, app: &AppState) -> usize {
        app.with_state(|state| state.count_runs(&self.selection(state)))
    }

    /// Calls `visit` for the matching runs that sort before `before`, newest first, until it
    /// breaks. The state may change between batches, but no run is visited twice.
    pub(crate) fn visit(
        self,
        app: &AppState,
        mut before: Option<RunKey>,
        mut visit: impl FnMut(&State, RunId, &Run) -> ControlFlow<()>,
    ) {
        let mut batch = |state: &State, before: Option<RunKey>| {
            let keys = state.newest_runs(&self.selection(state), before);
            for (position, (at, id)) in keys.enumerate() {
                if visit(state, id, &state.runs()[&id]).is_break() {
                    return None;
                }
                if position + 1 == VISITED_MAX {
                    return Some((at, id));
                }
            }
            None
        };
        while let Some(last) = app.with_state(|state| batch(state, before)) {
            before = Some(last);
        }
    }

    fn selection(self, state: &State) -> RunSelection {
        let is_readable = |name: &&Name| self.caller.lists(name);
        let workflows = if self.workflows.is_empty() {
            let readable = || state.live_workflows().filter(is_readable).cloned().collect();
            (!self.caller.lists_everything(state)).then(readable)
        } else {
            Some(self.workflows.iter().filter(is_readable).cloned().collect())
        };
        let phases = self.states.iter().copied().map(phase).collect();
        RunSelection { workflows, phases, children: self.children, asking: self.asking }
    }
}

fn phase(state: RunState) -> RunPhase {
    match state.end() {
        Some(end) => RunPhase::Ended(end),
        None if state == RunState::Queued => RunPhase::Queued,
        None if state == RunState::Paused => RunPhase::Paused,
        None => RunPhase::Running,
    }
}
