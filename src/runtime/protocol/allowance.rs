//! The leader's answer to a worker's report about the files of namespaces.

use quorate_model::{DurationMs, LogIndex, Namespace};
use quorate_raft::ClusterId;
use serde::{Deserialize, Serialize};

/// The rules for each namespace in a report. A namespace that is left out keeps its files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Allowances {
    /// The cluster that answers. It knows nothing about the namespaces of other clusters.
    pub cluster: ClusterId,
    /// By the namespace and the entry that created it. `None` if the namespace no longer exists.
    pub namespaces: Vec<((Namespace, LogIndex), Option<Allowance>)>,
}

/// The rules for the folders of one namespace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Allowance {
    /// The namespace's quota of stored bytes.
    pub quota: Option<u64>,
    /// The latest `cluster gc`, and for how long a file must be unused by now to be part of it.
    pub collection: Option<(LogIndex, DurationMs)>,
}
