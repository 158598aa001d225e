//! Tasks that wait for a time, for runs of other workflows, or for sensors.
//!
//! ```text
//!           logical date of the upstream run
//!   ├──── a day ────┼──── a day ────┤      in each window, the most recently started run counts;
//!      run 1  run 3      run 2             the wait ends when each has the expected result
//! ```
//!
//! Runs are not polled: the entry that starts or ends a run notifies the tasks that wait for it.
//! Runs that finished before the wait began are in the history, which apply cannot see. The leader
//! searches the history and reports the log index up to which it has searched.
//!
//! From format 3, a wait follows the state of the upstream dates. If that depends on more than one
//! run, apply keeps the window open and marks it as due, and the leader answers with `RefreshWait`.
//!
//! A sensor is dispatched only when its answer could decide the whole condition, so it uses no slot
//! while only a time or a run is missing. Changes in the log take effect immediately, even while a
//! sensor runs.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::apply::output::{Output, RunChange};
use crate::apply::{gate, propagate};
use crate::format::Feature;
use crate::state::State;
use crate::state::wait::ConditionState;
use crate::types::effect::Event;
use crate::types::id::{LogIndex, Name, RunId, TaskId, UnixMs};
use crate::types::namespace::Namespace;
use crate::types::reason::Reason;
use crate::types::run::Run;
use crate::types::task::{ForcedResult, Outcome, TaskEnd, TaskStatus};
use crate::types::timer::Timer;
use crate::types::wait::{Lookup, Progress, WaitState};
use crate::types::workflow::validate::PERIOD_MIN;
use crate::types::workflow::{Definition, Dependency, Poll, Term, Wait};

/// The exit code of a sensor check that found nothing: `EX_TEMPFAIL` from `sysexits.h`.
const NOT_YET: i32 = 75;

/// Returns the definition of the task's run.
fn definition_of(state: &State, task: TaskId) -> Option<Arc<Definition>> {
    let run = state.runs.get(&task.run)?;
    Some(Arc::clone(state.definition(run.definition)))
}

fn wait_of(definition: &Definition, task: TaskId) -> Option<&Wait> {
    definition.tasks.get(task.position())?.wait()
}

/// Starts the wait of a task, which must already be dequeued.
pub(crate) fn begin(state: &mut State, output: &mut Output, task: TaskId, terms: Vec<Progress>) {
    let Some(definition) = definition_of(state, task) else { return };
    let Some(wait) = wait_of(&definition, task) else { return };
    let (now, ready) = (state.now(), state.task(task).ok().and_then(|found| found.ready));
    let since = ready.map_or(now, |ready| ready.at);
    let until = wait.timeout.map(|timeout| since.after(timeout));
    let mut awaited = WaitState { terms, until, next_look: now, wakes: None };
    for (term, progress) in wait.terms().zip(&mut awaited.terms) {
        let Term::Runs(wanted) = term else { continue };
        for &id in state.runs_of.get(&wanted.workflow).into_iter().flatten() {
            let Some(run) = state.runs.get(&id).filter(|_| id != task.run) else { continue };
            let upstream = (id, &**run, &**state.definition(run.definition));
            observe(state, progress, wanted, upstream, LogIndex(0));
        }
        request_lookup(state, progress, wanted);
    }
    state.add_waiter(task, wait);
    state.set_wait_state(task, Some(awaited));
    resume(state, output, task);
}

fn observe(
    state: &State,
    progress: &mut Progress,
    wanted: &Dependency,
    upstream: (RunId, &Run, &Definition),
    since: LogIndex,
) -> bool {
    if state.has(Feature::CompleteDates) {
        let may_overlap = state.has(Feature::OverlappingRuns);
        return state.standing(upstream.1).is_seen()
            && progress.observe_date(wanted, upstream, (since, state.applied()), may_overlap);
    }
    let (id, run, definition) = upstream;
    progress.observe_run(wanted, id, run, definition)
}

/// Makes the windows of a term due if they depend on scheduled times. Returns whether they do.
fn request_lookup(state: &State, progress: &mut Progress, wanted: &Dependency) -> bool {
    for window in progress.windows_mut().iter_mut().filter(|_| *wanted.every_time) {
        window.lookup.0 = Lookup::Due(state.applied());
    }
    *wanted.every_time
}

/// Replaces the progress of a waiting task.
pub(crate) fn set_terms(state: &mut State, task: TaskId, terms: Vec<Progress>) {
    let Some(awaited) = wait_state(state, task) else { return };
    let awaited = WaitState { terms, ..*awaited };
    state.set_wait_state(task, Some(awaited));
}

/// Makes the leader recheck the waits that depend on a workflow's scheduled times. The workflows
/// that it triggers can inherit those times.
pub(crate) fn on_workflow_changed(state: &mut State, workflow: &Name) {
    let (mut open, mut seen) = (vec![workflow], BTreeSet::from([workflow]));
    while let Some(name) = open.pop().filter(|_| !state.waiters.is_empty()) {
        let triggered = state.run_triggers.get(name).into_iter().flatten();
        open.extend(triggered.map(|(target, _)| target).filter(|&target| seen.insert(target)));
    }
    let waiters = seen.into_iter().filter_map(|name| state.waiters.get(name));
    for task in waiters.flatten().copied().collect::<Vec<_>>() {
        update_terms(state, task, request_lookup);
    }
}

/// Makes the leader recheck all waits that depend on scheduled times.
pub(crate) fn on_schedules_changed(state: &mut State) {
    for task in state.waiters.values().flatten().copied().collect::<Vec<_>>() {
        update_terms(state, task, request_lookup);
    }
}

/// Makes the leader recheck the waits that a change to an archived run can affect. A lookup that
/// is already due may have read the run before the change.
pub(crate) fn on_history_changed(state: &mut State, run: RunId) {
    for task in state.waiters.values().flatten().copied().collect::<Vec<_>>() {
        update_terms(state, task, |state, progress, _| {
            let mut is_changed = false;
            for window in progress.windows_mut() {
                if window.due_since().is_some() || window.latest.is_some_and(|it| it.run == run) {
                    (window.lookup.0, is_changed) = (Lookup::Due(state.applied()), true);
                }
            }
            is_changed
        });
    }
}

/// Continues the wait of a task that is neither queued nor running.
pub(crate) fn resume(state: &mut State, output: &mut Output, task: TaskId) {
    state.task_mut(task).status = TaskStatus::Awaiting;
    output.events.push(Event::Task(task));
    reevaluate(state, output, task);
}

/// Ends the wait if it is decided or timed out. Otherwise schedules the next timer or sensor check.
pub(crate) fn reevaluate(state: &mut State, output: &mut Output, task: TaskId) {
    let Some(definition) = definition_of(state, task) else { return };
    let Some(wait) = wait_of(&definition, task) else { return };
    let Some(awaited) = wait_state(state, task) else { return };
    let now = state.now();
    let is_overdue = awaited.until.is_some_and(|until| until <= now);
    let (end, note) = match state.evaluate_condition(wait, awaited, &ConditionState::Open) {
        ConditionState::Holds if definition.tasks[task.position()].past.is_some() => {
            gate::watch_wait(state, task, wait);
            unregister(state, task);
            state.task_mut(task).past_met.0 = Some(state.applied());
            propagate::queue(state, output, task, TaskStatus::Deciding);
            return;
        }
        ConditionState::Holds => {
            let note = state.why_nothing_was_awaited(task, wait, awaited);
            gate::watch_wait(state, task, wait);
            (TaskEnd::Succeeded, note)
        }
        ConditionState::Fails(why) => (TaskEnd::Failed, Some(why)),
        ConditionState::Open if is_overdue => {
            (wait.on_timeout.end(), Some(Reason::wait_timed_out()))
        }
        ConditionState::Open => {
            let sensors_can_decide =
                state.evaluate_condition(wait, awaited, &ConditionState::Holds)
                    == ConditionState::Holds;
            let times = awaited.terms.iter().filter_map(|progress| match progress {
                Progress::Time(at) => Some(*at),
                Progress::Runs(_) | Progress::Look => None,
            });
            let times =
                times.chain(awaited.until).chain(sensors_can_decide.then_some(awaited.next_look));
            let wakes = times.filter(|at| *at > now).min();
            let is_due = sensors_can_decide && awaited.next_look <= now;
            if is_due {
                // The report of the sensor ends the wait.
                gate::watch_wait(state, task, wait);
            }
            set_wake_timer(state, task, wakes);
            update_sensor_dispatch(state, output, task, is_due);
            return;
        }
    };
    state.set_note(task, note.as_ref());
    propagate::force_result(state, output, task, ForcedResult { end, outputs: None });
}

/// Queues the sensor check if it is due, or dequeues it if it can no longer decide the condition.
fn update_sensor_dispatch(state: &mut State, output: &mut Output, task: TaskId, is_due: bool) {
    let Ok(status) = state.task(task).map(|found| &found.status) else { return };
    if is_due && *status == TaskStatus::Awaiting {
        propagate::queue(state, output, task, TaskStatus::Ready);
    } else if !is_due && *status == TaskStatus::Ready {
        state.dequeue(task);
        state.task_mut(task).status = TaskStatus::Awaiting;
        output.events.push(Event::Task(task));
    }
}

/// Discards a sensor's success if another term of the condition has since failed or reopened.
pub(crate) fn discard_stale_success(
    state: &State,
    task: TaskId,
    forced: Option<&ForcedResult>,
    outcome: &mut Outcome,
) {
    let Some(definition) = definition_of(state, task) else { return };
    let Some(wait) = wait_of(&definition, task) else { return };
    let is_enough = match (forced, wait_state(state, task)) {
        (Some(forced), _) => forced.end == TaskEnd::Succeeded,
        (None, Some(awaited)) => {
            state.evaluate_condition(wait, awaited, &ConditionState::Holds) == ConditionState::Holds
        }
        (None, None) => true,
    };
    if matches!(outcome, Outcome::Succeeded { .. }) && !is_enough {
        *outcome = Outcome::Exited { code: NOT_YET };
    }
}

fn wait_state(state: &State, task: TaskId) -> Option<&WaitState> {
    state.task(task).ok()?.awaited.as_deref()
}

fn set_wake_timer(state: &mut State, task: TaskId, wakes: Option<UnixMs>) {
    let before = wait_state(state, task).and_then(|awaited| awaited.wakes);
    if before == wakes {
        return;
    }
    if let Some(at) = before {
        state.unset_timer(at, Timer::Wait(task));
    }
    if let Some(at) = wakes {
        state.set_timer(at, Timer::Wait(task));
    }
    if let Some(awaited) = &mut state.task_mut(task).awaited {
        awaited.wakes = wakes;
    }
}

/// Sets the timer for the deadline of a wait, if it has one.
pub(crate) fn set_deadline(state: &mut State, task: TaskId) {
    if let Some(at) = state.wait_deadline_at(task) {
        state.set_timer(at, Timer::WaitDeadline(task));
    }
}

/// Removes that timer. Call this before the task ends or its start time changes.
pub(crate) fn unset_deadline(state: &mut State, task: TaskId) {
    if let Some(at) = state.wait_deadline_at(task) {
        state.unset_timer(at, Timer::WaitDeadline(task));
    }
}

/// Ends a task's wait: removes its timer and its subscriptions to runs.
pub(crate) fn unregister(state: &mut State, task: TaskId) {
    if wait_state(state, task).is_none() {
        return;
    }
    set_wake_timer(state, task, None);
    state.set_wait_state(task, None);
    let Some(definition) = definition_of(state, task) else { return };
    if let Some(wait) = wait_of(&definition, task) {
        state.remove_waiter(task, wait);
    }
}

fn has_waiters(state: &State, run: RunId) -> bool {
    !state.waiters.is_empty()
        && state.runs.get(&run).is_some_and(|found| state.waiters.contains_key(&found.workflow))
}

/// Marks a run as changed, if any task waits for its workflow.
pub(crate) fn mark_changed(state: &State, output: &mut Output, run: RunId) {
    if has_waiters(state, run) {
        output.changed_runs.insert(run, RunChange::Whole);
    }
}

/// Like [`mark_changed`], for the end of one task, which affects only the waits for that task.
pub(crate) fn mark_task_ended(state: &State, output: &mut Output, task: TaskId) {
    if !state.has(Feature::WaitIndex) {
        mark_changed(state, output, task.run);
    } else if has_waiters(state, task.run)
        && let RunChange::Tasks(ended) =
            output.changed_runs.entry(task.run).or_insert_with(|| RunChange::Tasks(Vec::new()))
    {
        ended.push(task.position());
    }
}

/// Returns the tasks whose wait a change can affect.
fn affected_waiters(state: &State, run: &Run, change: &RunChange) -> BTreeSet<TaskId> {
    let RunChange::Tasks(ended) = change else {
        return state.waiters.get(&run.workflow).cloned().unwrap_or_default();
    };
    let definition = state.definition(run.definition);
    let ids = ended.iter().filter_map(|&at| Some(&definition.tasks.get(at)?.id));
    let keys =
        ids.chain(definition.task_aliases.keys()).map(|id| (run.workflow.clone(), id.clone()));
    keys.filter_map(|key| state.wait_index.by_task.get(&key)).flatten().copied().collect()
}

/// Notifies waiting tasks of the runs that a command changed. Returns `false` if there were none.
pub(crate) fn wake_waiters(state: &mut State, output: &mut Output) -> bool {
    let changed_runs = std::mem::take(&mut output.changed_runs);
    for (&id, change) in &changed_runs {
        let Some(run) = state.runs.get(&id).map(Arc::clone) else { continue };
        let definition = Arc::clone(state.definition(run.definition));
        for task in affected_waiters(state, &run, change) {
            let record = |state: &State, progress: &mut Progress, wanted: &Dependency| {
                observe(state, progress, wanted, (id, &run, &definition), state.applied())
            };
            if task.run != id && update_terms(state, task, record) {
                reevaluate(state, output, task);
            }
        }
    }
    !changed_runs.is_empty()
}

/// Updates the terms of a task that wait for runs. Returns whether anything changed.
fn update_terms(
    state: &mut State,
    task: TaskId,
    update: impl Fn(&State, &mut Progress, &Dependency) -> bool,
) -> bool {
    let Some(waiter_definition) = definition_of(state, task) else { return false };
    let Some(wait) = wait_of(&waiter_definition, task) else { return false };
    let Some(awaited) = wait_state(state, task) else { return false };
    // Work on a copy, because mutable access marks the waiting run as changed.
    let mut terms = awaited.terms.clone();
    let mut is_new = false;
    for (term, progress) in wait.terms().zip(&mut terms) {
        if let Term::Runs(wanted) = term {
            is_new |= update(state, progress, wanted);
        }
    }
    if is_new {
        set_terms(state, task, terms);
    }
    is_new
}

/// Reevaluates the waits on a deleted workflow, whose runs may now never come.
pub(crate) fn on_workflow_deleted(state: &mut State, output: &mut Output, workflow: &Name) {
    for task in state.waiters.get(workflow).cloned().unwrap_or_default() {
        reevaluate(state, output, task);
    }
}

/// Fails the waits on the workflows of `owner` that have lost their grant.
pub(crate) fn on_grants_changed(state: &mut State, output: &mut Output, owner: &Namespace) {
    let waiters = owner.entries(&state.waiters).flat_map(|(_, tasks)| tasks);
    for task in waiters.copied().collect::<Vec<_>>() {
        if wait_state(state, task).is_some()
            && let Err(error) = state.check_task_grants(task)
        {
            state.set_note(task, Some(&super::reason::of_rejection(&error.into())));
            let failure = ForcedResult { end: TaskEnd::Failed, outputs: None };
            propagate::force_result(state, output, task, failure);
        }
    }
}

/// Schedules the next check of a sensor that found nothing, unless it has timed out.
pub(crate) fn schedule_next_poll(state: &mut State, output: &mut Output, task: TaskId, poll: Poll) {
    let now = state.now();
    if let Some(awaited) = &mut state.task_mut(task).awaited {
        // Schedule the last check early enough to finish before the timeout.
        let last = awaited.until.map_or(now, |until| UnixMs(until.0.saturating_sub(PERIOD_MIN.0)));
        awaited.next_look = now.after(poll.every).min(last.max(now.after(PERIOD_MIN)));
        resume(state, output, task);
        return;
    }
    let since = state.task(task).ok().and_then(|found| found.ready).map_or(now, |ready| ready.at);
    let until = since.after(poll.timeout);
    if until <= now {
        state.set_note(task, Some(&Reason::wait_timed_out()));
        propagate::end_task(state, output, task, poll.on_timeout.end());
        return;
    }
    let at = now.after(poll.every).min(until);
    state.task_mut(task).status = TaskStatus::Delayed { at };
    state.set_timer(at, Timer::Ready(task));
    output.events.push(Event::Task(task));
}
