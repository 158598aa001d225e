//! Fire due timers.

use serde::{Deserialize, Serialize};

use crate::apply::output::Output;
use crate::apply::{alert, job, propagate, reason, wait};
use crate::state::State;
use crate::types::alert::AlertKind;
use crate::types::effect::{Dispatch, Effect, Event};
use crate::types::id::TaskId;
use crate::types::reason::Reason;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::run::RunStop;
use crate::types::task::{StopReason, TaskEnd, TaskStatus};
use crate::types::timer::Timer;
use crate::types::workflow::{Action, OnTimeout};

/// Maximum number of timers that one entry fires, so that no entry blocks apply for long. Remaining
/// timers make the next entry due immediately.
pub const TIMERS_PER_ENTRY_MAX: usize = 1_000;

/// Fires the timers that are due at the time of this entry. Proposed by the leader's clock.
///
/// After the upgrade to format 3, it also packs some of the old workflow versions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdvanceClock {}

impl AdvanceClock {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self {} = self;
        for _ in 0..TIMERS_PER_ENTRY_MAX {
            let Some(timer) = state.pop_due_timer() else { break };
            fire(state, output, timer);
        }
        state.pack_backlog();
        Ok(Reply::Done)
    }
}

/// Fires a timer. Its cause still exists, or the timer would have been removed.
fn fire(state: &mut State, output: &mut Output, timer: Timer) {
    match timer {
        Timer::Ready(task) => propagate::wake(state, output, task),
        Timer::Offer(task) => time_out_dispatch(state, output, task),
        Timer::Answer(task) => time_out_approval(state, output, task),
        Timer::Wait(task) => wait::reevaluate(state, output, task),
        Timer::TaskTimeout(task, _) => time_out_task(state, output, task),
        Timer::TaskDeadline(task, _) | Timer::WaitDeadline(task) => {
            let stamp = state.stamp();
            if state.task_mut(task).late.is_none() {
                state.task_mut(task).late = Some(stamp);
                alert::for_task(state, task, AlertKind::Deadline, "");
            }
            output.events.push(Event::Task(task));
        }
        Timer::RunDeadline(run) => {
            let stamp = state.stamp();
            let found = state.run_mut(run);
            found.late = Some(stamp);
            let of = found.parent.as_ref().filter(|of| of.is_awaited && of.deadline.is_some());
            let task = of.map(|of| of.task);
            alert::run_late(state, run);
            output.events.push(Event::Run(run));
            if let Some(task) = task {
                state.task_mut(task).late.get_or_insert(stamp);
                output.events.push(Event::Task(task));
            }
        }
        Timer::RunTimeout(run) => propagate::stop_run(state, output, run, RunStop::TimedOut),
        Timer::Retire(run) => state.archive_run(output, run),
        Timer::ForgetWorker(worker, _) => {
            state.workers.remove(&worker);
            state.shares.0.forget_worker(worker);
            state.resolve_worker(worker);
            output.events.push(Event::Worker(worker));
        }
        Timer::Tell(message) => state.mark_sendable(message),
    }
}

/// Fails a task at its dispatch timeout, and records what it waited for.
fn time_out_dispatch(state: &mut State, output: &mut Output, task: TaskId) {
    let Some(blocker) = state.blocked_reason(task) else { return };
    state.dequeue(task);
    state.set_note(task, Some(&reason::of_dispatch_timeout(&blocker)));
    propagate::end_task(state, output, task, TaskEnd::Failed);
}

/// Applies the timeout policy of an unanswered approval.
fn time_out_approval(state: &mut State, output: &mut Output, task: TaskId) {
    let action = state.task_definition(task).ok().map(|spec| &spec.action);
    let Some(Action::Approval(approval)) = action else { return };
    let (end, outputs) = match approval.on_timeout {
        OnTimeout::Reject => (TaskEnd::TimedOut, None),
        OnTimeout::Approve => (TaskEnd::Succeeded, Some(approval.defaults())),
    };
    state.set_note(task, Some(&Reason::approval_timed_out()));
    state.task_mut(task).outputs = outputs;
    propagate::end_task(state, output, task, end);
}

/// Stops an attempt at its timeout, unless it is already being stopped.
fn time_out_task(state: &mut State, output: &mut Output, task: TaskId) {
    if let TaskStatus::Running(running) = &mut state.task_mut(task).status
        && running.stop.is_none()
    {
        running.stop = Some(StopReason::TimedOut);
        let dispatch = Dispatch::of(task, running);
        output.effects.push(Effect::Stop(dispatch, StopReason::TimedOut));
        output.events.push(Event::Task(task));
        job::alert_if_stranded(state, task);
    }
}
