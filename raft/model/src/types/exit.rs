//! Exit codes with which a script skips its task, or asks to be started again later.

use serde::{Deserialize, Serialize};

use crate::types::id::DurationMs;

/// Maximum size in bytes of the state that an attempt saves for the next one.
pub const SAVED_STATE_BYTES_MAX: usize = 16 * 1024;

/// The exit codes of a script that are not failures. The worker turns them into outcomes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct ExitCodes {
    /// The code that ends the task as skipped.
    pub skip: Option<i32>,
    /// The code that starts the task again later.
    pub reschedule: Option<i32>,
}

impl ExitCodes {
    /// Whether every code other than 0 is a failure.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// An attempt's request to start its task again later.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Reschedule {
    /// The exit code.
    pub code: i32,
    /// The delay before the next attempt.
    pub after: DurationMs,
    /// Replaces [`Task::saved_state`](crate::Task::saved_state). Always `None` in the record of an
    /// attempt, so that a task stores one state at most.
    pub state: Option<String>,
}
