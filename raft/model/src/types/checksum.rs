//! The sizes and checksums of an attempt's log and artifacts.

use serde::{Deserialize, Serialize};

use crate::format::Since;

/// The size and the checksum of a file, or of a set of files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Checksum {
    /// The total size.
    pub bytes: u64,
    /// A CRC-32C over the checksums of all blocks. For a set, it also covers each path and size.
    pub crc: u32,
}

/// The files that an attempt left. The record has the same size for any number of artifacts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct AttemptFiles {
    /// The log, unless it is empty.
    pub log: Option<Checksum>,
    /// The artifacts, if there are any.
    pub artifacts: Option<Checksum>,
    /// Whether the worker could not write the end of the log, for example on a full disk.
    pub is_log_incomplete: bool,
    /// The rows of a successful attempt's query, copy, data frames or files. Keep this field last:
    /// a worker's outbox relies on that.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub rows: Since<5, Option<u64>>,
}
