//! The messages with which a `sql` task asks its agent for permission to take a step.
//!
//! Each side replaces one file in the workspace and polls the other's, so the exchange survives a
//! restart of the agent. A file that is half written does not parse, and is read again.

use std::io::Read as _;
use std::path::Path;
use std::time::Duration;

use quorate_model::{CHECKPOINT_BYTES_MAX, Doubt};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use tokio::time::{Instant, sleep};

use crate::output::directory::open_to_read;

/// The variable that tells a task that its agent answers: [`REQUIRED`] or [`OPTIONAL`], or
/// [`LOCAL`] if the cluster version has no checkpoints.
pub const MODE: &str = "QUORATE_PERMITS";
pub const REQUIRED: &str = "required";
/// Only the first checkpoint must be committed.
pub const OPTIONAL: &str = "optional";
pub const LOCAL: &str = "local";

pub const REQUEST_FILE: &str = "request";
pub const ANSWER_FILE: &str = "answer";

/// The poll interval grows with the wait, between these bounds.
const POLL_MIN: Duration = Duration::from_millis(2);
const POLL_MAX: Duration = Duration::from_millis(100);

/// Escaping can double the size of a checkpoint.
pub const MESSAGE_BYTES_MAX: usize = 3 * CHECKPOINT_BYTES_MAX;

/// A message from the task.
#[derive(Debug, Serialize, Deserialize)]
pub enum Request {
    /// Check the outputs and artifacts as if the task had exited.
    CheckResult,
    /// Commit a checkpoint.
    Checkpoint { id: String, state: String, may_commit: bool },
    /// Record that the outcome is unknown.
    InDoubt(Doubt),
    /// The task is about to exit, and a take-over could add nothing. It awaits no answer.
    Settled(Ending),
}

/// How a task ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ending {
    /// It committed changes, with permission.
    Committed,
    Stopped,
    Other,
}

/// The agent's answer to a [`Request`].
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    Granted,
    /// The attempt must stop, or no longer owns the task.
    Stopping,
    /// The result would fail the task, for this reason.
    Refused(String),
}

/// The fate of an attempt's work, once its session has ended.
#[derive(Debug, Serialize, Deserialize)]
pub enum Finding {
    /// With the task's outputs.
    Committed(Map<String, Value>),
    RolledBack,
    Unknown(Doubt),
}

/// The key that turns the spec of a `sql` task into that of its take-over.
pub const TAKE_OVER: &str = "take_over";

/// The input of a take-over, whose program prints a [`Finding`] as JSON.
#[derive(Debug, Serialize, Deserialize)]
pub struct TakeOver {
    /// The state of the last checkpoint.
    pub state: String,
    /// Whether to end work that the server would finish on its own.
    pub is_stopping: bool,
}

/// Describes a task that cannot succeed, although its changes are permanent.
pub fn committed_without_result(problem: &str) -> Doubt {
    let reason = format!("the transaction was committed, but its result is lost: {problem}");
    Doubt { reason, may_repeat: false }
}

/// Reads a message and its sequence number.
pub fn read<T: DeserializeOwned>(file: &Path) -> Option<(u32, T)> {
    let mut bytes = Vec::new();
    open_to_read(file).ok()?.take(MESSAGE_BYTES_MAX as u64).read_to_end(&mut bytes).ok()?;
    serde_json::from_slice(&bytes).ok()
}

/// Waits for a message whose sequence number is above `after`.
pub async fn next<T: DeserializeOwned>(file: &Path, after: u32) -> (u32, T) {
    let began = Instant::now();
    loop {
        if let Some(message) = read(file).filter(|(sequence, _)| *sequence > after) {
            return message;
        }
        sleep((began.elapsed() / 8).clamp(POLL_MIN, POLL_MAX)).await;
    }
}
