//! Record the calls of a flow.

use serde::{Deserialize, Serialize};

use super::truncate_reason;
use crate::apply::output::Output;
use crate::apply::step;
use crate::format::Since;
use crate::state::State;
use crate::types::effect::{Dispatch, Event};
use crate::types::id::{Attempt, UnixMs};
use crate::types::job::JobError;
use crate::types::journal::{
    CALL_NAME_BYTES_MAX, CALLS_MAX, Call, CallEnd, CallSpec, Handling, Journal, Replay,
};
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;

/// Adds to the journal of a running attempt. Proposed for the worker that runs it.
///
/// The command is fenced, and a flow waits for its acceptance before each call. So a flow that has
/// lost its task, or must stop, starts no further call. Repeating the command is harmless.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordCalls {
    /// Must be the running attempt of a task that has a journal.
    pub dispatch: Dispatch,
    /// The changes, in order. Either all apply or none.
    pub changes: Vec<CallChange>,
}

/// A change to a journal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CallChange {
    /// A call is about to start, at its earlier position or at the end. Rejected if the attempt
    /// must stop.
    Begin(u32, CallSpec),
    /// The call at this position has ended.
    End(u32, CallEnd),
    /// The flow does not make the recorded calls, as this text explains. It is about to stop.
    Diverge(String),
    /// Says what a retry does with the failed call at this position.
    #[serde(serialize_with = "crate::format::since::<6, _, _>")]
    Handle((u32, Handling)),
    /// The flow is about to end its process, and starts again when one of its steps has finished.
    #[serde(serialize_with = "crate::format::since::<6, _, _>")]
    Suspend(bool),
}

impl RecordCalls {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        self.check(state)?;

        let Self { dispatch: Dispatch { task, attempt, .. }, changes } = self;
        let now = state.now();
        let journal = state.task_mut(task).journal.0.get_or_insert_default();
        for change in changes {
            match change {
                CallChange::Begin(at, spec) => begin(journal, at as usize, spec, (attempt, now)),
                CallChange::End(at, end) => _ = finish(journal, at, end, (attempt, now)),
                CallChange::Diverge(text) => journal.divergence = Some(truncate_reason(text)),
                CallChange::Handle((at, handling)) => handle(journal, at as usize, handling),
                CallChange::Suspend(is_suspending) => journal.is_suspending.0 = is_suspending,
            }
        }
        step::lend_slot(state, output, task);
        output.events.push(Event::Task(task));
        Ok(Reply::Done)
    }

    fn check(&self, state: &State) -> Result<(), Rejection> {
        let Dispatch { task, attempt, .. } = self.dispatch;
        let (_, found, spec) = state.task_in_run(task)?;
        let running = found
            .running_attempt()
            .filter(|it| spec.conduct.has_journal && Dispatch::of(task, it) == self.dispatch)
            .ok_or(Rejection::StaleAttempt { task, attempt, current: found.attempts_begun })?;
        let mut length = found.calls().len();
        for change in &self.changes {
            let CallChange::Begin(at, call) = change else { continue };
            let (at, longest) = (*at as usize, call.key.len().max(call.function.len()));
            if running.stop.is_some() {
                return Err(JobError::Stopping(task).into());
            } else if at > length || at >= CALLS_MAX || longest > CALL_NAME_BYTES_MAX {
                return Err(JobError::WrongPhase(task).into());
            }
            length = length.max(at + 1);
        }
        Ok(())
    }
}

fn begin(journal: &mut Journal, at: usize, spec: CallSpec, (attempt, now): (Attempt, UnixMs)) {
    let step = journal.calls.get(at).and_then(|earlier| *earlier.step);
    match journal.calls.get(at) {
        Some(it) if it.attempt == attempt => return,
        // A step may have finished since the flow has read its journal.
        Some(it) if step.is_some() && it.is_recorded() && spec.replay == Some(Replay::Reuse) => {
            return;
        }
        Some(earlier) if journal.is_open_step(earlier) => {
            journal.calls[at].attempt = attempt;
            return;
        }
        Some(earlier) => journal.bytes = journal.bytes.saturating_sub(earlier.bytes() as u64),
        None => {}
    }
    let arguments = journal.stored(spec.arguments).unwrap_or_default();
    let (spec, step, is_handled) = (CallSpec { arguments, ..spec }, Since(step), Since(false));
    let call = Call {
        spec,
        attempt,
        started_at: now,
        end: None,
        step,
        is_handled,
        has_parts: Since(false),
    };
    match journal.calls.get_mut(at) {
        Some(earlier) => *earlier = call,
        None => journal.calls.push(call),
    }
}

/// Records the end of a call of an attempt. Only its child run ends a step.
pub(super) fn finish(
    journal: &mut Journal,
    at: u32,
    mut end: CallEnd,
    (attempt, now): (Attempt, UnixMs),
) -> bool {
    let is_step = journal.calls.get(at as usize).is_some_and(|it| journal.is_open_step(it));
    end.error = end.error.map(truncate_reason);
    journal.finish(at, (now, end), |call| call.attempt == attempt && !is_step)
}

fn handle(journal: &mut Journal, at: usize, handling: Handling) {
    let Some(call) = journal.calls.get_mut(at).filter(|it| !it.has_succeeded()) else { return };
    let Some((_, end)) = &mut call.end else { return };
    call.is_handled.0 = handling != Handling::Repeat;
    if handling == Handling::Ask {
        let freed = end.result.take().map_or(0, |it| it.len() as u64);
        (journal.bytes, call.spec.is_optional) = (journal.bytes.saturating_sub(freed), false);
    }
}
