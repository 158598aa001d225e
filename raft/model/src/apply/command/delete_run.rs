//! Delete a run.

use serde::{Deserialize, Serialize};

use super::{Rejection, Reply};
use crate::state::{Output, State, Timer};
use crate::{Event, Name, RunId, UnixMs};

/// Deletes a finished run and its awaited child runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteRun {
    /// Must have finished. If a parent task waits for it, that task must have collected its
    /// outputs.
    pub run: RunId,
    /// The run's workflow, which the state does not know for a run in the history.
    pub workflow: Name,
}

impl DeleteRun {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { run, workflow: _ } = self;
        if state.runs.contains_key(&run) && retires(state, run).is_none() {
            return Err(Rejection::RunGoesOn { run });
        }

        retire(state, output, run);
        output.pruned.push(run);
        Ok(Reply::Done)
    }
}

/// Returns the timer that moves a live run to the history, if it is set.
fn retires(state: &State, run: RunId) -> Option<(UnixMs, Timer)> {
    let at = state.runs.get(&run)?.retires_at()?;
    Some((at, Timer::Retire(run))).filter(|timer| state.timers.contains(timer))
}

/// Moves a run and its child runs to the history now, because deletion looks for them there.
fn retire(state: &mut State, output: &mut Output, id: RunId) {
    let Some((at, timer)) = retires(state, id) else { return };
    let tasks = state.runs.get(&id).map_or(&[][..], |run| &run.tasks);
    let children: Vec<RunId> =
        tasks.iter().flat_map(|task| &task.children).map(|child| child.run).collect();
    for child in children {
        if state.runs.get(&child).is_some_and(|run| run.is_awaited()) {
            retire(state, output, child);
        }
    }
    state.unset_timer(at, timer);
    state.retire_run(output, id);
    output.events.push(Event::Run(id));
}
