//! The wire type for the result of a lost attempt.

use std::fmt;

use quorate_model::{AttemptRecord, Outcome, Task};
use serde::{Deserialize, Serialize};

use crate::time::Time;

/// The result of a lost attempt, which arrived too late to decide the task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LateResultView {
    /// Whether the attempt succeeded.
    pub succeeded: bool,
    /// Exit code of the process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<i32>,
    /// When the result was recorded.
    pub at: Time,
    /// Log index at which the result was recorded.
    pub index: u64,
    /// Whether the attempt ran to its end, and a later attempt was given the same work.
    pub repeated: bool,
}

impl LateResultView {
    pub(super) fn of(task: &Task, record: &AttemptRecord) -> Option<Self> {
        let late = record.late_result.as_ref()?;
        let succeeded = matches!(late.outcome, Outcome::Succeeded { .. });
        Some(Self {
            succeeded,
            exit_code: late.outcome.exit_code(),
            at: Time(late.mark.at),
            index: late.mark.index.0,
            repeated: task.has_repeated(record),
        })
    }
}

impl fmt::Display for LateResultView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.repeated {
            f.write_str("the task ran twice: ")?;
        }
        match self.exit_code {
            Some(0) => f.write_str("this attempt succeeded")?,
            Some(code) => write!(f, "this attempt exited with code {code}")?,
            None => f.write_str("this attempt failed")?,
        }
        f.write_str(", but its result came too late")
    }
}
