//! The record that a cluster has lost entries which it once committed.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::types::id::{LogIndex, Name};

/// Evidence that the servers were started from an old copy of their disks. No task starts until an
/// operator makes a new cluster from them, because tasks and fencing tokens would repeat.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Rollback {
    /// The highest lost entry that a worker has seen.
    pub seen: LogIndex,
    /// The name of that worker.
    pub worker: Name,
}

impl fmt::Display for Rollback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seen, worker } = self;
        write!(f, "rolled back: worker {worker} has seen entry {seen}, which the log has lost")
    }
}
