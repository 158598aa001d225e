//! Delays a task whose script asked to be started again later.

use crate::apply::output::Output;
use crate::state::State;
use crate::types::effect::Event;
use crate::types::id::{DurationMs, TaskId};
use crate::types::task::{AttemptRecord, Outcome, Task, TaskStatus};
use crate::types::timer::Timer;

/// The shortest delay, which keeps a script from flooding the log.
const DELAY_MIN: DurationMs = DurationMs(1_000);

/// Delays a task that is neither queued nor on a worker.
pub(super) fn delay(state: &mut State, output: &mut Output, task: TaskId, after: DurationMs) {
    if super::step::await_all(state, output, task, None) {
        return;
    }
    let at = state.now().after(after.max(DELAY_MIN));
    state.task_mut(task).status = TaskStatus::Delayed { at };
    state.set_timer(at, Timer::Ready(task));
    output.events.push(Event::Task(task));
}

/// Moves a new state from an outcome to its task.
pub(super) fn save_state(task: &mut Task, outcome: &mut Outcome) {
    if let Some(saved) = outcome.take_state() {
        task.saved_state.0 = Some(saved);
    }
}

/// Makes room for `next`. A series of rescheduled attempts keeps its first and its latest record,
/// so that it does not push out those of failures.
pub(super) fn drop_previous(attempts: &mut Vec<AttemptRecord>, next: &Outcome) {
    if let [.., first, last] = &attempts[..]
        && [&first.outcome, &last.outcome, next]
            .iter()
            .all(|it| matches!(it, Outcome::Rescheduled(_)))
    {
        attempts.pop();
    }
}
