//! Delete a run.

use serde::{Deserialize, Serialize};

use crate::apply::output::Output;
use crate::format::Since;
use crate::state::State;
use crate::types::date_record::Expiry;
use crate::types::effect::Event;
use crate::types::id::{Name, RunId, UnixMs};
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::timer::Timer;

/// Deletes a finished run and its awaited child runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteRun {
    /// Must have finished. If a parent task waits for it, that task must have collected its
    /// outputs.
    pub run: RunId,
    /// The run's workflow, which the state does not know for a run in the history.
    pub workflow: Name,
    /// Whether the run's date keeps its results, as when retention prunes the run.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub keeps_results: Since<4, bool>,
}

impl DeleteRun {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { run, workflow: _, keeps_results } = self;
        if state.runs.contains_key(&run) && archive_timer(state, run).is_none() {
            return Err(Rejection::RunGoesOn { run });
        }

        archive_now(state, output, run);
        output.pruned.push(run);
        if *keeps_results {
            output.expired.push(Expiry { runs: vec![run], ..Expiry::default() });
        }
        Ok(Reply::Done)
    }
}

/// Returns the timer that moves a live run to the history, if it is set.
pub(crate) fn archive_timer(state: &State, run: RunId) -> Option<(UnixMs, Timer)> {
    let at = state.runs.get(&run)?.archives_at()?;
    Some((at, Timer::Retire(run))).filter(|timer| state.timers.contains(timer))
}

/// Moves a run and its child runs to the history now, because deletion looks for them there.
pub(crate) fn archive_now(state: &mut State, output: &mut Output, id: RunId) {
    let Some((at, timer)) = archive_timer(state, id) else { return };
    let tasks = state.runs.get(&id).map_or(&[][..], |run| &run.tasks);
    let children: Vec<RunId> =
        tasks.iter().flat_map(|task| &task.children).map(|child| child.run).collect();
    for child in children {
        if state.runs.get(&child).is_some_and(|run| run.is_part_of_parent()) {
            archive_now(state, output, child);
        }
    }
    state.unset_timer(at, timer);
    state.archive_run(output, id);
    output.events.push(Event::Run(id));
}
