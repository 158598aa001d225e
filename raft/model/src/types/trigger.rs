//! The state of an event trigger: the events that it has seen, and its last refusal.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::types::id::{DurationMs, Name, UnixMs};
use crate::types::reason::ReasonCode;
use crate::types::task::LogStamp;

/// Maximum length of a chain of runs that trigger each other. A longer chain is probably a loop.
pub const CHAIN_MAX: u32 = 100;

/// How long a repeated refusal with the same reason is not reported again.
const REFUSAL_QUIET_PERIOD: DurationMs = DurationMs(3_600_000);

/// The number of events remembered per trigger, regardless of age. This prevents the replay of a
/// captured request whose timestamp is not signed.
const EVENTS_KNOWN_MAX: usize = 1_000;

/// Identifies a trigger by its workflow and name.
pub type TriggerName = (Name, Name);

/// The state of a trigger in the latest version of a workflow.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TriggerState {
    /// When the trigger was created. Earlier events start nothing.
    pub since: LogStamp,
    /// The most recent failure to start a run.
    pub refusal: Option<Refusal>,
    /// Hashes of the ids of the last 1,000 events that started a run, oldest first.
    pub begun: VecDeque<u64>,
}

/// The record of an event that failed to start a run.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Refusal {
    /// A human-readable reason.
    pub reason: String,
    /// When the refusal was recorded.
    pub mark: LogStamp,
    /// The code of `reason`; see [`Self::reason()`].
    #[serde(default, skip_serializing_if = "ReasonCode::is_omitted")]
    pub reason_code: ReasonCode,
}

impl TriggerState {
    /// Whether a refusal with this reason was recorded recently.
    pub(crate) fn has_recent_refusal(&self, reason: &str, now: UnixMs) -> bool {
        let refusal = self.refusal.as_ref().filter(|spec| spec.reason == reason);
        refusal.is_some_and(|spec| now.since(spec.mark.at) < REFUSAL_QUIET_PERIOD)
    }

    /// Whether the event is known to have started a run.
    #[must_use]
    pub fn has_started_run(&self, event: &str) -> bool {
        self.begun.contains(&xxh3_64(event.as_bytes()))
    }

    /// Whether older events may have been dropped from the record.
    #[must_use]
    pub fn may_have_evicted(&self) -> bool {
        self.begun.len() >= EVENTS_KNOWN_MAX
    }

    /// Records an event that started a run.
    pub(crate) fn note(&mut self, event: &str) {
        if self.may_have_evicted() {
            self.begun.pop_front();
        }
        self.begun.push_back(xxh3_64(event.as_bytes()));
    }
}
