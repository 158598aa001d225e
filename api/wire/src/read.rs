//! Reads of an attempt's log or artifact. Nodes and workers of all releases exchange these types.

use quorate_model::format::Since;
use quorate_model::{Attempt, DurationMs, TaskId};
use serde::{Deserialize, Serialize};

/// Maximum bytes of a log or artifact per read. This keeps pages and frames moderate in size.
pub const READ_BYTES_MAX: u32 = 256 * 1024;

/// Maximum time that a read waits for more output. It is well below common proxy timeouts.
pub const READ_WAIT_MAX: DurationMs = DurationMs(10_000);

/// A request for a byte range of an attempt's log or artifact.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Read {
    /// The task.
    pub task: TaskId,
    /// The attempt.
    pub attempt: Attempt,
    /// The path of an artifact, or `None` for the log.
    pub artifact: Option<String>,
    /// The start position.
    pub from: ReadFrom,
    /// At most this many bytes, and never more than [`READ_BYTES_MAX`].
    pub bytes_max: u32,
    /// How long to wait for the first byte if the attempt still runs; never longer than
    /// [`READ_WAIT_MAX`].
    pub wait: DurationMs,
    /// Secrets that the running attempt is about to get. Its worker answers once it masks them.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub fetched: Since<6, Fetched>,
}

/// The values of secrets. The `Debug` output is redacted.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fetched(pub Vec<String>);

impl std::fmt::Debug for Fetched {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Fetched({})", self.0.len())
    }
}

/// Where a read begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReadFrom {
    /// At this byte.
    Offset(u64),
    /// At the start of the last N lines.
    Tail(u64),
}

/// A byte range of a file. Log lines have the format `TIME stdout|stderr F|P TEXT`, where the time
/// is RFC 3339 in UTC and `P` marks a partial line that continues in the next.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Chunk {
    /// The offset of the first byte.
    pub offset: u64,
    /// The data. Empty at the end of the file, or if nothing was written in time.
    pub bytes: Vec<u8>,
    /// The current size of the file.
    pub size: u64,
    /// Whether the file has reached its final size.
    pub complete: bool,
}

/// An error from reading a log or artifact.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ReadError {
    /// There is no such attempt or file.
    #[error("{0}")]
    NotFound(String),
    /// The worker that has the file, or the leader that routes to it, is unreachable.
    #[error("{0}")]
    Unavailable(String),
}
