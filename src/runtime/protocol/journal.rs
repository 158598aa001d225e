//! Messages about the journal of a flow. They need format 5.

use quorate_model::Call;
use quorate_model::command::RecordCalls;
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
