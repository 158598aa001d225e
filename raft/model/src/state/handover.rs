//! Finds a run that holds a place under a concurrency limit while it waits for a queued run.
//!
//! Today's run may wait for yesterday's date, whose rerun then queues behind it. The waiting run
//! hands over its place once it has nothing else to do, so the number of active runs never rises.

use std::collections::BTreeSet;
use std::ops::Range;

use crate::state::State;
use crate::state::concurrency::{ConcurrencyGroup, GroupKey, group_key, limit_of};
use crate::state::preemption::has_running_work;
use crate::types::id::{DurationMs, Name, RunId, UnixMs};
use crate::types::run::RunStatus;
use crate::types::wait::Progress;
use crate::types::workflow::Term;

/// A place that passes from one run to another.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Handover {
    pub(crate) from: RunId,
    pub(crate) to: RunId,
    /// The number of active runs, if the limit of `to` is lower.
    pub(crate) raised_limit: Option<u32>,
}

/// Returns the next handover. Repeating this ends: a run that gets a place has either never
/// started, or waits for no run and therefore keeps the place.
pub(crate) fn next_handover(state: &State) -> Option<Handover> {
    let gaps = state.gates.closed.iter().filter_map(|id| state.runs.get(id)?.awaited_date());
    let read: BTreeSet<&Name> = gaps.map(|gap| &gap.workflow).collect();
    let read = read.into_iter().flat_map(|workflow| state.groups.of(workflow));
    let read = read.filter(|(_, group)| group.in_order().next().is_some()).map(|(name, _)| name);
    let mut queues = state.wait_index.queues.iter().chain(read);
    queues.find_map(|name| handover_in(state, name, state.groups.by_name.get(name)?))
}

/// Whether a started run has no task that runs or is about to.
pub(super) fn is_idle(state: &State, id: RunId) -> bool {
    state.runs.get(&id).is_some_and(|run| run.status == RunStatus::Running)
        && !has_running_work(state, id)
        && (state.runs[&id].awaited_date().is_some()
            || state.ready_tasks(id).into_iter().all(|task| state.awaits_turn(task)))
}

fn handover_in(state: &State, name: &GroupKey, group: &ConcurrencyGroup) -> Option<Handover> {
    let idle: Vec<RunId> =
        group.active.values().copied().filter(|&id| is_idle(state, id)).collect();
    let active = group.active.len();
    let can_use_place = |id: RunId| {
        let Some(run) = state.runs.get(&id) else { return false };
        run.is_queued()
            && run.pause.is_none()
            && !run.waits_for_quota()
            && (run.turn_state.is_none() || run.preemption().is_some())
            && run.waits_for_writer().is_none()
            && group_key(run).as_ref() == Some(name)
            && !state.is_within_preempted(id)
            && (active <= limit_of(state, id) || idle.len() == active)
            && awaited_runs(state, id).is_empty()
    };
    let mut seen = BTreeSet::new();
    idle.iter().rev().find_map(|&from| {
        let to = find_blocker(state, awaited_runs(state, from), &mut seen, can_use_place)?;
        let raised_limit = u32::try_from(active).ok().filter(|_| active > limit_of(state, to));
        Some(Handover { from, to, raised_limit })
    })
}

/// Whether an active run of the group waits, directly or not, for a date of the group's workflow.
pub(crate) fn is_date_awaited(state: &State, (workflow, key): (&Name, &str), at: UnixMs) -> bool {
    if !state.waiters.contains_key(workflow) {
        return false;
    }
    let group = state.groups.by_name.get(&(workflow.clone(), key.to_owned()));
    let active = group.into_iter().flat_map(|group| group.active.values().copied()).collect();
    let waits = |run| {
        let windows = open_windows(state, run);
        windows.iter().any(|(name, dates)| *name == workflow && dates.contains(&at))
    };
    find_blocker(state, active, &mut BTreeSet::new(), waits).is_some()
}

/// Searches the `open` runs and all runs that hold them up.
pub(super) fn find_blocker(
    state: &State,
    mut open: Vec<RunId>,
    seen: &mut BTreeSet<RunId>,
    is_wanted: impl Fn(RunId) -> bool,
) -> Option<RunId> {
    while let Some(id) = open.pop() {
        if !seen.insert(id) {
            continue;
        }
        if is_wanted(id) {
            return Some(id);
        }
        open.extend(state.queue_blockers(id).into_iter().flat_map(|ahead| ahead.begun));
        open.extend(state.children_of(id));
        open.extend(awaited_runs(state, id));
    }
    None
}

/// Returns the unfinished runs that a run or its descendants wait for, newest first.
fn awaited_runs(state: &State, id: RunId) -> Vec<RunId> {
    let mut found = BTreeSet::new();
    for (workflow, dates) in open_windows(state, id) {
        let runs = state.runs_of(workflow.as_str()).filter(|(other, run)| {
            *other != id
                && dates.contains(&run.logical_time)
                && !run.has_ended()
                && run.standing().is_seen()
        });
        found.extend(runs.map(|(other, run)| (run.created.index, other)));
    }
    found.into_iter().rev().map(|(_, run)| run).collect()
}

/// Returns the logical dates that a run or its descendants still wait for.
pub(super) fn open_windows(state: &State, id: RunId) -> Vec<(&Name, Range<UnixMs>)> {
    let Some(run) = state.runs.get(&id) else { return Vec::new() };
    let gated = run.awaited_date().map(|gap| (&gap.workflow, gap.at..gap.at.after(DurationMs(1))));
    let mut found = Vec::from_iter(gated);
    for (task, spec) in run.tasks.iter().zip(&state.definition(run.definition).tasks) {
        found.extend(task.awaited_runs().flat_map(|child| open_windows(state, child)));
        let Some((awaited, wait)) = task.awaited.as_ref().zip(spec.wait()) else { continue };
        for pair in wait.terms().zip(&awaited.terms) {
            let (Term::Runs(wanted), Progress::Runs(windows)) = pair else { continue };
            let open = windows.iter().filter(|one| one.holds() != Some(true));
            found.extend(open.map(|one| (&wanted.workflow, one.from..one.to)));
        }
    }
    found
}
