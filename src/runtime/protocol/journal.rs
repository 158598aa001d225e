//! Messages about the journal of a flow. They need format 5.

use quorate_model::Call;
use quorate_model::command::RecordCalls;
use quorate_model::format::Since;
use serde::{Deserialize, Serialize};

use super::job::JobVerdict;

/// Asks to commit changes to a journal, or to read it. The worker resends it until it gets a
/// [`JournalAnswer`], and has only one per attempt in flight.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournalRequest {
    /// Identifies the request in the response.
    pub sequence: u64,
    /// The command to propose. It has no changes if the request only reads.
    pub record: RecordCalls,
    /// The position of the first call to return.
    pub read_from: Option<u32>,
    /// A request about the step at a position. The answer has that call if it has ended.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub step: Since<6, Option<StepRequest>>,
}

/// Starts a step, or asks whether it has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepRequest {
    /// The position of the step's call.
    pub position: u32,
    /// For a start, the keys of the task as JSON.
    pub task: Option<String>,
}

/// The response to a [`JournalRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournalAnswer {
    /// Echoed from the request.
    pub sequence: u64,
    /// Whether the changes are committed.
    pub verdict: JobVerdict,
    /// Some of the requested calls. Empty only at the end of the journal.
    pub calls: Vec<Call>,
}
