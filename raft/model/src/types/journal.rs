//! The journal of a flow: the calls that its process has made, and the results that it may reuse.

use serde::{Deserialize, Serialize};

use crate::types::id::{Attempt, UnixMs};
use crate::types::workflow::OnLost;

/// Maximum number of calls in a journal.
pub const CALLS_MAX: usize = 50_000;

/// Maximum size of one recorded result in bytes.
pub const CALL_RESULT_BYTES_MAX: usize = 256 * 1024;

/// Maximum size of a journal's results, arguments and errors in bytes. Further ones are left out.
/// With [`CALLS_MAX`], this keeps the journal of a rerun within one log entry.
pub const JOURNAL_BYTES_MAX: usize = 8 * 1024 * 1024;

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
}

impl Call {
    /// Whether the call has returned a value.
    #[must_use]
    pub fn has_succeeded(&self) -> bool {
        self.end.as_ref().is_some_and(|(_, end)| end.error.is_none())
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
}

impl Journal {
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
        kept.drop_results(|call| !call.has_succeeded());
        for call in &mut kept.calls {
            call.attempt = Attempt(0);
            call.spec.is_optional |= !call.is_recorded();
        }
        kept.calls.iter().any(Call::is_recorded).then_some(kept)
    }
}
