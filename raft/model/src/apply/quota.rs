//! Enforces the quota of live runs. A run passes the quota first, and its concurrency limit second.

use std::collections::BTreeSet;

use crate::apply::concurrency;
use crate::apply::output::Output;
use crate::state::State;
use crate::types::effect::Event;
use crate::types::id::RunId;
use crate::types::run::RunStatus;

/// Whether a quota applies to the start of this run.
pub(super) fn applies(state: &State, id: RunId) -> bool {
    state.share_of(id).quotas.live_runs.is_some()
        && state.runs.get(&id).is_some_and(|it| it.status == RunStatus::Queued && !it.is_awaited())
}

/// Whether the quota has filled up while a run waited for its turn or its concurrency limit.
pub(super) fn is_reached(state: &State, output: &Output, id: RunId) -> bool {
    applies(state, id) && output.beyond_quota != Some(id) && !state.share_of(id).has_room_for_run()
}

/// Makes a queued run wait for the quota, or ends that wait.
pub(super) fn set_waiting(state: &mut State, output: &mut Output, id: RunId, waits: bool) {
    if let Some(turn) = &mut state.run_mut(id).turn {
        turn.over_quota.0 = waits;
    }
    output.events.push(Event::Run(id));
    concurrency::reindex(state, output, id);
}

/// Lets one run pass a quota that has room. Returns `false` if there is none.
pub(super) fn admit_next(state: &mut State, output: &mut Output) -> bool {
    let Some(id) = state.next_within_quota() else { return false };
    set_waiting(state, output, id, false);
    true
}

/// Starts runs beyond the quota, one at a time, while the live runs may be waiting for them.
pub(super) fn prevent_deadlocks(state: &mut State, output: &mut Output) {
    let mut tried = BTreeSet::new();
    while let Some(id) = state.next_beyond_quota(&tried) {
        tried.insert(id);
        output.beyond_quota = Some(id);
        set_waiting(state, output, id, false);
        concurrency::settle(state, output);
        concurrency::hand_over(state, output);
    }
}
