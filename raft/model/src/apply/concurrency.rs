//! Enforces concurrency limits: starts, queues, replaces and preempts runs.
//!
//! Commands only mark the groups that they affect. [`fill`] then starts whatever fits.

use std::collections::BTreeMap;

use crate::apply::output::Output;
use crate::apply::{alert, intervention, preemption, propagate, quota, turns, wait, writers};
use crate::format::{Feature, Since};
use crate::state::State;
use crate::state::concurrency::{
    ConcurrencyGroup, RunKey, concurrency_of, finishing_blocker, group_key, index_run, limit_of,
    needlessly_preempted, next_to_start, preemption_victim,
};
use crate::state::handover::{Handover, next_handover};
use crate::types::effect::Event;
use crate::types::id::{Name, RunId};
use crate::types::run::{Run, RunStatus, RunStop};
use crate::types::workflow::{OnConflict, PRIORITY_MAX};

/// Starts or queues a new run.
pub(crate) fn enter(state: &mut State, output: &mut Output, id: RunId) {
    let spec = concurrency_of(state, id).map(|spec| (spec.limit, spec.on_conflict));
    if let Some((limit, OnConflict::Replace)) = spec {
        replace_oldest(state, output, id, limit);
    }
    if writers::enter(state, output, id) {
        return;
    }
    if quota::applies(state, id) {
        quota::set_waiting(state, output, id, true);
    } else if limit_of(state, id) == usize::MAX && state.runs[&id].turn_state.is_none() {
        activate(state, output, id);
    } else {
        output.events.push(Event::Run(id));
        reindex(state, output, id);
    }
}

/// Stops the oldest runs of a group so that the new run fits within the limit. Runs that are
/// already ending are left alone, since their hooks may be cleaning up. Preemptible runs neither
/// replace other runs nor are replaced, and the same holds for runs that must queue.
fn replace_oldest(state: &mut State, output: &mut Output, by: RunId, limit: u32) {
    let Some(new) = state.runs.get(&by) else { return };
    let Some(group) = group_key(new).and_then(|name| state.groups.by_name.get(&name)) else {
        return;
    };
    let is_exempt =
        |run: &Run| run.turn.as_ref().is_some_and(|turn| turn.gives_way || *turn.must_queue);
    if is_exempt(new) {
        return;
    }
    let is_in_the_way = |(_, run): &(RunKey, RunId)| {
        let status = state.runs.get(run).filter(|run| !is_exempt(run)).map(|run| &run.status);
        matches!(status, Some(RunStatus::Running | RunStatus::Queued))
    };
    let going: BTreeMap<RunKey, RunId> = group.all().filter(is_in_the_way).collect();
    let surplus = (going.len() + 1).saturating_sub(limit as usize);
    for run in going.into_values().take(surplus) {
        propagate::stop_run(state, output, run, RunStop::Replaced { by });
    }
}

/// Files a run in its group by status, and marks the group for [`fill`] after the command.
pub(crate) fn reindex(state: &mut State, output: &mut Output, id: RunId) {
    let Some(run) = state.runs.get(&id) else { return };
    let Some(group) = index_run(&mut state.groups.by_name, id, run) else { return };
    state.shares.0.index_run(id, run);
    state.index_queue(&group);
    output.changed_groups.insert(group);
}

/// Applies the limit of a workflow's new version to its waiting runs, where it is above their own.
/// A limit on another key counts other runs, so it does not apply.
pub(crate) fn raise_limits(state: &mut State, output: &mut Output, workflow: &Name) {
    let found = state.workflows.get(workflow);
    let Some(found) = found.filter(|_| state.has(Feature::RaisedLimits)) else {
        return;
    };
    let latest = state.definition(found.latest().1.definition).concurrency.as_ref();
    let latest = latest.filter(|spec| spec.on_conflict != OnConflict::Allow);
    let changed = state.runs_of(workflow.as_str()).filter_map(|(id, run)| {
        let own = concurrency_of(state, id).filter(|_| run.is_queued() && !run.is_unsaved())?;
        let limit = latest.map_or(Some(u32::MAX), |new| (new.key == own.key).then_some(new.limit));
        let limit = limit.filter(|limit| *limit > own.limit);
        (limit != *run.turn.as_ref()?.raised_limit).then_some((id, limit))
    });
    for (id, limit) in changed.collect::<Vec<_>>() {
        set_raised_limit(state, id, limit);
        reindex(state, output, id);
    }
}

pub(super) fn set_raised_limit(state: &mut State, id: RunId, limit: Option<u32>) {
    if let Some(turn) = &mut state.run_mut(id).turn {
        turn.raised_limit = Since(limit);
    }
}

/// Suspends each run that waits for a queued run, and starts that run in its place.
pub(crate) fn hand_over(state: &mut State, output: &mut Output) {
    if !state.has(Feature::Handover) {
        return;
    }
    while let Some(Handover { from, to, raised_limit }) = next_handover(state) {
        preemption::preempt_run(state, output, from);
        if raised_limit.is_some() {
            set_raised_limit(state, to, raised_limit);
        }
        if let Some(turn) = &mut state.run_mut(to).turn {
            turn.has_lent_place = Since(true);
        }
        activate(state, output, to);
        settle(state, output);
    }
}

/// Starts queued runs and wakes waiting tasks. Each can cause the other, so both repeat until
/// nothing changes.
pub(crate) fn settle(state: &mut State, output: &mut Output) {
    fill(state, output);
    while wait::wake_waiters(state, output)
        || turns::settle(state, output)
        || quota::admit_next(state, output)
    {
        fill(state, output);
    }
}

/// Starts queued runs where a command freed a place, and preempts runs where needed. This is a loop
/// after the command, because a run with no work ends as it starts and frees a place again.
fn fill(state: &mut State, output: &mut Output) {
    while let Some(name) = output.changed_groups.pop_first() {
        while let Some(run) = next_to_start(state, &name) {
            if quota::is_reached(state, output, run) {
                quota::set_waiting(state, output, run, true);
            } else {
                activate(state, output, run);
            }
        }
        while let Some(run) = preemption_victim(state, &name) {
            preemption::preempt_run(state, output, run);
        }
        while let Some((run, waiting)) = finishing_blocker(state, &name) {
            let priority = state.runs[&waiting].priority.max(1 - PRIORITY_MAX);
            intervention::prioritize(state, output, run, priority);
        }
        while let Some(run) = needlessly_preempted(state, &name) {
            preemption::end_preemption(state, output, run);
        }
        if state.groups.by_name.get(&name).is_some_and(ConcurrencyGroup::is_empty) {
            state.groups.by_name.remove(&name);
        }
    }
}

pub(super) fn activate(state: &mut State, output: &mut Output, id: RunId) {
    if state.runs.get(&id).is_some_and(|run| run.preemption().is_some()) {
        preemption::end_preemption(state, output, id);
        return;
    }
    let now = state.now();
    let run = state.run_mut(id);
    run.status = RunStatus::Running;
    run.timed_from = now;
    reindex(state, output, id);
    state.set_run_timeout(id);
    alert::run_started(state, id);
    output.events.push(Event::Run(id));
    propagate::start_first_tasks(state, output, id);
}
