//! Record the calls of a flow.

use serde::{Deserialize, Serialize};

use super::truncate_reason;
use crate::apply::output::Output;
use crate::state::State;
use crate::types::effect::{Dispatch, Event};
use crate::types::id::{Attempt, UnixMs};
use crate::types::job::JobError;
use crate::types::journal::{
    CALL_NAME_BYTES_MAX, CALL_RESULT_BYTES_MAX, CALLS_MAX, Call, CallEnd, CallSpec,
    JOURNAL_BYTES_MAX, Journal,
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
                CallChange::End(at, end) => finish(journal, at as usize, end, (attempt, now)),
                CallChange::Diverge(text) => journal.divergence = Some(truncate_reason(text)),
            }
        }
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

/// Reserves room for a text. Returns `None` if the journal is full.
fn stored(bytes: &mut u64, text: String) -> Option<String> {
    let total = *bytes + text.len() as u64;
    let fits = text.len() <= CALL_RESULT_BYTES_MAX && total <= JOURNAL_BYTES_MAX as u64;
    fits.then(|| {
        *bytes = total;
        text
    })
}

fn begin(journal: &mut Journal, at: usize, spec: CallSpec, (attempt, now): (Attempt, UnixMs)) {
    let Journal { calls, bytes, .. } = journal;
    match calls.get(at) {
        Some(earlier) if earlier.attempt == attempt => return,
        Some(earlier) => *bytes = bytes.saturating_sub(earlier.bytes() as u64),
        None => {}
    }
    let arguments = stored(bytes, spec.arguments).unwrap_or_default();
    let call = Call { spec: CallSpec { arguments, ..spec }, attempt, started_at: now, end: None };
    match calls.get_mut(at) {
        Some(earlier) => *earlier = call,
        None => calls.push(call),
    }
}

fn finish(journal: &mut Journal, at: usize, end: CallEnd, (attempt, now): (Attempt, UnixMs)) {
    let Journal { calls, bytes, .. } = journal;
    let call = calls.get_mut(at).filter(|call| call.attempt == attempt && call.end.is_none());
    let Some(call) = call else { return };
    let result = end.result.and_then(|text| stored(bytes, text));
    let error = end.error.map(|text| stored(bytes, truncate_reason(text)).unwrap_or_default());
    call.end = Some((now, CallEnd { tries: end.tries, error, result }));
}
