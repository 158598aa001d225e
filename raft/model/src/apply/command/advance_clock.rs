//! Fire due timers.

use serde::{Deserialize, Serialize};

use super::{Rejection, Reply};
use crate::state::{Output, State, Timer};
use crate::workflow::{Action, OnTimeout};
use crate::{
    AlertKind, Dispatch, Effect, Event, RunStop, StopReason, TaskEnd, TaskId, TaskStatus, alert,
    settle, stored_text, wait,
};

/// Maximum number of timers that one entry fires, so that no entry blocks apply for long. Remaining
/// timers make the next entry due immediately.
pub const TIMERS_PER_ENTRY_MAX: usize = 1_000;

/// Fires the timers that are due at the time of this entry. Proposed by the leader's clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdvanceClock {}

impl AdvanceClock {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self {} = self;
        for _ in 0..TIMERS_PER_ENTRY_MAX {
            let Some(timer) = state.pop_due_timer() else { break };
            fire(state, output, timer);
        }
        Ok(Reply::Done)
    }
}

/// Fires a timer. Its cause still exists, or the timer would have been removed.
fn fire(state: &mut State, output: &mut Output, timer: Timer) {
    match timer {
        Timer::Ready(task) => settle::wake(state, output, task),
        Timer::Offer(task) => give_up(state, output, task),
        Timer::Answer(task) => go_on_unanswered(state, output, task),
        Timer::Wait(task) => wait::look(state, output, task),
        Timer::TaskTimeout(task, _) => time_out_task(state, output, task),
        Timer::TaskDeadline(task, _) => {
            let mark = state.mark();
            if state.task_mut(task).late.is_none() {
                state.task_mut(task).late = Some(mark);
                alert::of_task(state, task, AlertKind::Deadline, "");
            }
            output.events.push(Event::Task(task));
        }
        Timer::RunDeadline(run) => {
            let mark = state.mark();
            let found = state.run_mut(run);
            found.late = Some(mark);
            let of = found.parent.as_ref().filter(|of| of.is_awaited && of.deadline.is_some());
            let task = of.map(|of| of.task);
            alert::of_late_run(state, run);
            output.events.push(Event::Run(run));
            if let Some(task) = task {
                state.task_mut(task).late.get_or_insert(mark);
                output.events.push(Event::Task(task));
            }
        }
        Timer::RunTimeout(run) => settle::stop_run(state, output, run, RunStop::TimedOut),
        Timer::Retire(run) => state.retire_run(output, run),
        Timer::ForgetWorker(worker, _) => {
            state.workers.remove(&worker);
            output.events.push(Event::Worker(worker));
        }
        Timer::Tell(message) => state.send_out(message),
    }
}

/// Fails a task at its dispatch timeout, and records what it waited for.
fn give_up(state: &mut State, output: &mut Output, task: TaskId) {
    let Some(obstacle) = state.obstacle(task) else { return };
    state.unmark_ready(task);
    let obstacle = stored_text::obstacle(&obstacle);
    // Stored text: part of format 1, do not reword.
    state.task_mut(task).note = Some(format!("not begun in time: it waited for {obstacle}"));
    settle::end_task(state, output, task, TaskEnd::Failed);
}

/// Applies the timeout policy of an unanswered approval.
fn go_on_unanswered(state: &mut State, output: &mut Output, task: TaskId) {
    let action = state.task_definition(task).ok().map(|said| &said.action);
    let Some(Action::Approval(approval)) = action else { return };
    let (end, outputs) = match approval.on_timeout {
        OnTimeout::Reject => (TaskEnd::TimedOut, None),
        OnTimeout::Approve => (TaskEnd::Succeeded, Some(approval.defaults())),
    };
    let found = state.task_mut(task);
    // Stored text: part of format 1, do not reword.
    found.note = Some("nobody answered in time".to_owned());
    found.outputs = outputs;
    settle::end_task(state, output, task, end);
}

/// Stops an attempt at its timeout, unless it is already being stopped.
fn time_out_task(state: &mut State, output: &mut Output, task: TaskId) {
    if let TaskStatus::Running(flight) = &mut state.task_mut(task).status
        && flight.stop.is_none()
    {
        flight.stop = Some(StopReason::TimedOut);
        let dispatch = Dispatch::of(task, flight);
        output.effects.push(Effect::Stop(dispatch, StopReason::TimedOut));
        output.events.push(Event::Task(task));
    }
}
