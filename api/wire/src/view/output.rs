//! The artifacts and log lines of an attempt.

use quorate_model::Name;
use serde::{Deserialize, Serialize};

/// A file that a task produced and that is stored with the run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ArtifactView {
    /// Path relative to the task's working directory.
    pub path: String,
    /// ID of the task that produced the file.
    pub task: Name,
    /// Number of the attempt that produced the file.
    pub attempt: u32,
    /// Size in bytes. Absent if the worker is unreachable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<u64>,
    /// Why the files cannot be read at the moment. `path` is then an entry of the task's
    /// `artifacts`, which may stand for several files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unavailable: Option<String>,
}

/// The output stream of a log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum LogStream {
    /// Standard output.
    Stdout,
    /// Standard error.
    Stderr,
}

/// A line of a task log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogLine {
    /// When the line was written (RFC 3339), by the worker's clock. Empty if not recorded.
    pub ts: String,
    /// Output stream.
    pub stream: LogStream,
    /// Text of the line, without the line feed.
    pub line: String,
    /// Whether the text continues in the next line of the same stream.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub partial: bool,
    /// Byte offset of the next line. Pass it as `offset` to continue reading.
    pub next: u64,
}
