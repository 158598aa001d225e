//! The journal of a flow: the calls that its process has made, and the results that it may reuse.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::format::Since;
use crate::types::id::{Attempt, Json, RunId, UnixMs};
use crate::types::task::{ForcedResult, TaskEnd};
use crate::types::workflow::OnLost;

/// Maximum number of calls in a journal.
pub const CALLS_MAX: usize = 50_000;

/// Maximum size of one recorded result in bytes.
pub const CALL_RESULT_BYTES_MAX: usize = 256 * 1024;

/// Maximum size of a journal's results, arguments and errors in bytes. Further ones are left out.
/// With [`CALLS_MAX`], this keeps the journal of a rerun within one log entry.
pub const JOURNAL_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Maximum number of unfinished steps of one flow.
pub const OPEN_STEPS_MAX: usize = 1_000;

/// A worker on which this many flows wait takes no further flow, except for a step.
pub(crate) const WAITING_FLOWS_MAX: usize = 100;

/// Maximum size of a call's key and of its function's name in bytes.
pub(crate) const CALL_NAME_BYTES_MAX: usize = 64;

/// The declared fate of a finished call when its flow starts again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub enum Replay {
    /// The call returns its recorded result.
    Reuse,
    /// The call runs again.
    Run,
}

/// A call as the flow describes it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CallSpec {
    /// The identity: a digest of the function and its arguments, and a count of equal calls.
    pub key: String,
    /// The function's name.
    pub function: String,
    /// A short form of the arguments, for display.
    pub arguments: String,
    /// `None` if the author has declared nothing.
    pub replay: Option<Replay>,
    /// What the author has declared for a call that is interrupted.
    pub on_lost: Option<OnLost>,
    /// Whether a later attempt may pass over the call, or repeat it if it has no result.
    pub is_optional: bool,
    /// The position of the item, for a call of a map.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub index: Since<6, Option<u32>>,
}

/// How a call ended.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CallEnd {
    /// How often the function ran.
    pub tries: u32,
    /// The summary of the exception, if the call failed.
    pub error: Option<String>,
    /// The value or the exception, in a form that only the flow reads.
    pub result: Option<String>,
}

impl CallEnd {
    /// Describes the end of a step. The flow reads its result as JSON.
    #[must_use]
    pub fn of_step(end: TaskEnd, outputs: Option<&Json>, error: Option<String>) -> Self {
        let step =
            json!({"state": end.to_string(), "outputs": outputs.map(Json::value), "error": error});
        Self { tries: 1, error, result: Some(json!({"step": step}).to_string()) }
    }
}

/// What a retry of the flow does with a failed call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Handling {
    /// The call runs again.
    Repeat,
    /// The call raises its error again, because the flow has caught it and gone on.
    Replay,
    /// Only an operator may let the call run again.
    Ask,
}

/// The latest execution of a call.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Call {
    /// The call.
    pub spec: CallSpec,
    /// The attempt that executed it. Zero stands for an earlier run.
    pub attempt: Attempt,
    /// When its start was recorded.
    pub started_at: UnixMs,
    /// When and how it ended.
    pub end: Option<(UnixMs, CallEnd)>,
    /// The latest child run of a step.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub step: Since<6, Option<RunId>>,
    /// Whether the call has failed, and must not run again by itself. Without a result, it holds
    /// the flow.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub is_handled: Since<6, bool>,
    /// Whether the step had child runs of its own, in which some tasks may have succeeded.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub has_parts: Since<6, bool>,
}

impl Call {
    /// Whether the call has returned a value.
    #[must_use]
    pub fn has_succeeded(&self) -> bool {
        self.end.as_ref().is_some_and(|(_, end)| end.error.is_none())
    }

    /// Whether a retry of the flow keeps the call's ending.
    pub(crate) fn outlasts_failure(&self) -> bool {
        self.has_succeeded() || *self.is_handled
    }

    /// Whether the call has a result that a later attempt can reuse.
    #[must_use]
    pub fn is_recorded(&self) -> bool {
        self.end.as_ref().is_some_and(|(_, end)| end.result.is_some())
    }

    /// Returns the size that counts towards [`JOURNAL_BYTES_MAX`].
    #[must_use]
    pub fn bytes(&self) -> usize {
        let texts = self.end.iter().flat_map(|(_, end)| end.error.iter().chain(&end.result));
        self.spec.arguments.len() + texts.map(String::len).sum::<usize>()
    }
}

/// The calls of all attempts of a flow.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Journal {
    /// The calls in the order of their first start. A call that runs again keeps its position.
    pub calls: Vec<Call>,
    /// The sum of [`Call::bytes`].
    pub(crate) bytes: u64,
    /// How the last attempt has departed from the recorded calls.
    pub(crate) divergence: Option<String>,
    /// Whether a restore may have dropped later calls.
    pub(crate) is_restored: bool,
    /// The unfinished child runs of steps, each with the position of its call.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub steps: Since<6, BTreeMap<RunId, u32>>,
    /// Whether the running attempt is about to end its process until a step has finished.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub(crate) is_suspending: Since<6, bool>,
    /// The task's result, while its steps are being stopped.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub(crate) ending: Since<6, Option<ForcedResult>>,
}

impl Journal {
    /// Returns the calls of the unfinished steps.
    pub fn open_steps(&self) -> impl Iterator<Item = &Call> {
        self.steps.values().filter_map(|&at| self.calls.get(at as usize))
    }

    /// Reserves room for a text. Returns `None` if the journal is full.
    pub(crate) fn stored(&mut self, text: String) -> Option<String> {
        let total = self.bytes + text.len() as u64;
        let fits = text.len() <= CALL_RESULT_BYTES_MAX && total <= JOURNAL_BYTES_MAX as u64;
        fits.then(|| {
            self.bytes = total;
            text
        })
    }

    /// Records the end of a call that `is_meant` accepts, unless it has one. Returns whether it did.
    pub(crate) fn finish(
        &mut self,
        at: u32,
        (now, end): (UnixMs, CallEnd),
        is_meant: impl Fn(&Call) -> bool,
    ) -> bool {
        let is_open =
            self.calls.get(at as usize).is_some_and(|it| it.end.is_none() && is_meant(it));
        if is_open {
            let result = end.result.and_then(|text| self.stored(text));
            let error = end.error.map(|text| self.stored(text).unwrap_or_default());
            self.calls[at as usize].end = Some((now, CallEnd { tries: end.tries, error, result }));
        }
        is_open
    }

    /// Whether a call waits for its child run.
    pub(crate) fn is_open_step(&self, call: &Call) -> bool {
        call.step.is_some_and(|run| self.steps.contains_key(&run))
    }

    /// Drops the results of the calls that `is_dropped` selects.
    pub(crate) fn drop_results(&mut self, is_dropped: impl Fn(&Call) -> bool) {
        for call in self.calls.iter_mut().filter(|call| is_dropped(call)) {
            let result = call.end.as_mut().and_then(|(_, end)| end.result.take());
            self.bytes = self.bytes.saturating_sub(result.map_or(0, |it| it.len() as u64));
        }
    }

    /// Returns the journal with which a rerun starts, unless it would reuse nothing.
    pub(crate) fn for_rerun(&self) -> Option<Self> {
        let mut kept = Self { divergence: None, is_restored: false, ..self.clone() };
        kept.drop_results(|call| !call.outlasts_failure());
        for call in &mut kept.calls {
            call.attempt = Attempt(0);
            call.spec.is_optional |= !call.is_recorded() && !*call.is_handled;
        }
        kept.calls.iter().any(|it| it.is_recorded() || it.step.is_some()).then_some(kept)
    }
}
