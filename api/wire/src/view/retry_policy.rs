//! The wire type for the retry policy of a task.

use quorate_model::workflow::{Retry, RetryCause};
use serde::{Deserialize, Serialize};

use crate::time::Span;

/// The retry policy of a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RetryView {
    /// Maximum number of retries after the first attempt.
    pub limit: u32,
    /// Delay before the first retry.
    pub delay: String,
    /// `delay` in milliseconds.
    pub delay_ms: u64,
    /// Backoff factor applied to the delay after each retry, in thousandths.
    pub backoff_permille: u32,
    /// Maximum delay between retries.
    pub max_delay: String,
    /// `max_delay` in milliseconds.
    pub max_delay_ms: u64,
    /// Maximum jitter added to or subtracted from the delay, in thousandths of the delay.
    #[serde(default)]
    pub jitter_permille: u32,
    /// Kinds of failure to retry, as written in the file. Empty means all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub on: Vec<String>,
}

/// Formats a retry cause as it is written in the workflow file.
fn cause(cause: RetryCause) -> String {
    match cause {
        RetryCause::ExitCode(code) => format!("exit:{code}"),
        RetryCause::Exit => "exit".to_owned(),
        RetryCause::Signal => "signal".to_owned(),
        RetryCause::Timeout => "timeout".to_owned(),
        RetryCause::WorkerLost => "worker_lost".to_owned(),
    }
}

impl From<Retry> for RetryView {
    fn from(retry: Retry) -> Self {
        let Retry { limit, delay, backoff_permille, max_delay, jitter_permille, on } = retry;
        Self {
            limit,
            delay: Span(delay).to_string(),
            delay_ms: delay.0,
            backoff_permille,
            max_delay: Span(max_delay).to_string(),
            max_delay_ms: max_delay.0,
            jitter_permille,
            on: on.into_iter().map(cause).collect(),
        }
    }
}
