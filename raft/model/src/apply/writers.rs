//! Lets the runs of a date [take turns](crate::state::writers). A run waits for its date first, for
//! its namespace's quota second, and for its concurrency limit last.

use std::ops::Bound;

use crate::apply::output::Output;
use crate::apply::{concurrency, intervention, propagate};
use crate::state::State;
use crate::state::writers::{key, line};
use crate::types::effect::Event;
use crate::types::id::RunId;
use crate::types::run::{RunStatus, RunStop};

/// Puts a new run at the end of its line. Returns whether it has to wait.
pub(crate) fn enter(state: &mut State, output: &mut Output, id: RunId) -> bool {
    let Some((own, priority)) = state.runs.get(&id).and_then(|it| Some((key(it)?, it.priority)))
    else {
        return false;
    };
    state.writers.0.insert(own, id);
    let before = state.writers_ahead(id).next();
    if before.is_none() {
        return false;
    }
    set_waiting(state, output, id, before);
    // The runs ahead of one that is not preemptible have been raised already.
    let is_preemptible = |id: &RunId| state.runs.get(id).is_some_and(|run| run.is_preemptible());
    if !is_preemptible(&id) && state.runs[&id].standing().is_seen() {
        for run in state.writers_ahead(id).take_while(is_preemptible).collect::<Vec<_>>() {
            intervention::prioritize(state, output, run, priority);
        }
    }
    true
}

/// Stops the runs ahead of a new run. A run that is already ending finishes its hooks.
pub(crate) fn replace(state: &mut State, output: &mut Output, by: RunId) {
    for id in state.writers_ahead(by).collect::<Vec<_>>() {
        let status = state.runs.get(&id).map(|run| &run.status);
        if matches!(status, Some(RunStatus::Queued | RunStatus::Running)) {
            propagate::stop_run(state, output, id, RunStop::Replaced { by });
        }
    }
}

/// Removes a finished run from its line.
pub(crate) fn leave(state: &mut State, output: &mut Output, id: RunId) {
    let Some(own) = state.runs.get(&id).and_then(|run| key(run)) else { return };
    state.writers.0.remove(&own);
    let last = line(&own.0, own.1, own.2).into_inner().1;
    let mut followers = Vec::new();
    for (_, &next) in state.writers.range((Bound::Excluded(&own), Bound::Included(&last))) {
        let run = &state.runs[&next];
        followers.extend(run.turn.as_ref().filter(|it| *it.behind == Some(id)).map(|_| next));
        if run.standing().is_seen() {
            break;
        }
    }
    for next in followers {
        let before = state.writers_ahead(next).next();
        set_waiting(state, output, next, before);
    }
}

fn set_waiting(state: &mut State, output: &mut Output, id: RunId, before: Option<RunId>) {
    if let Some(turn) = &mut state.run_mut(id).turn {
        turn.behind.0 = before;
    }
    output.events.push(Event::Run(id));
    concurrency::reindex(state, output, id);
}
