//! Aliases that keep the public paths of earlier releases working. New code must not use them.

use std::sync::Arc;

use quorate_model::{ArchivedRun, AuditRecord, RunId, RunSummary, UnixMs};
use tokio::sync::broadcast;

use crate::error::{HistoryError, OpenError};
use crate::node::Node;
use crate::platform::disk_space::{DiskPressure, DiskUsage};
use crate::replica::wall_clock::ClockJump;
use crate::store::history::History;

#[doc(hidden)]
pub use crate::{
    node::open::existing_identity as resident,
    node::tasks::divergence::{ConsistencyCheck as Agreement, StateMismatch as Difference},
    node::time_travel::{CommittedEntry as Logged, LogReadError as PastError},
    offline::restore::{LocalData as Remains, RestoredCluster as Successor, local_data as remains},
    offline::verify::{VerifyReport as Audit, verify as audit},
    platform::disk_space::{DiskPressure as Room, DiskUsage as Usage},
    platform::{self as machine, runtime},
    replica::wall_clock::{CLOCK_JUMP_ACCEPTED_AFTER as BELIEVED_AFTER, ClockJump as Leap},
    store::log_store,
};

#[doc(hidden)]
pub mod identity {
    pub use crate::platform::cluster_id::ClusterId;
    pub use crate::store::identity::*;
}

#[doc(hidden)]
pub mod wal {
    pub use crate::platform::disk;
    pub use crate::store::wal::*;
}

#[doc(hidden)]
impl Node {
    #[must_use]
    pub fn clock_leap(&self) -> Option<ClockJump> {
        self.clock_jump()
    }

    #[must_use]
    pub fn retired(&self) -> broadcast::Receiver<Arc<Vec<ArchivedRun>>> {
        self.archived_runs()
    }
}

#[doc(hidden)]
impl History {
    pub fn courses(&self, workflow: &str, since: UnixMs) -> Result<Vec<RunSummary>, HistoryError> {
        self.run_summaries(workflow, since)
    }

    pub fn deeds(
        &self,
        before: Option<u64>,
        limit: usize,
    ) -> Result<Vec<AuditRecord>, HistoryError> {
        self.audit_records(before, limit)
    }

    pub fn from_within(&self, runs: &[RunId], max: usize) -> Result<Vec<RunId>, HistoryError> {
        self.with_descendants(runs, max)
    }
}

#[doc(hidden)]
impl DiskUsage {
    #[must_use]
    pub fn room(self, before: DiskPressure) -> DiskPressure {
        self.pressure(before)
    }
}

#[doc(hidden)]
impl OpenError {
    #[must_use]
    pub fn is_of_storage(&self) -> bool {
        self.is_storage_error()
    }
}

#[cfg(test)]
mod tests {
    use std::any::TypeId;

    /// Pairs the type ids of each old path and its replacement, as other crates see them.
    macro_rules! type_ids {
        ($($old:ty => $new:ty,)*) => {
            [$((stringify!($old), TypeId::of::<$old>(), TypeId::of::<$new>())),*]
        };
    }

    #[test]
    fn old_paths_name_the_same_types() {
        use quorate_raft as raft;
        let pairs = type_ids![
            raft::Agreement => raft::ConsistencyCheck,
            raft::Audit => raft::VerifyReport,
            raft::Difference => raft::StateMismatch,
            raft::Leap => raft::ClockJump,
            raft::Logged => raft::CommittedEntry,
            raft::PastError => raft::LogReadError,
            raft::Remains => raft::LocalData,
            raft::Room => raft::DiskPressure,
            raft::Successor => raft::RestoredCluster,
            raft::Usage => raft::DiskUsage,
            raft::codec::Greeting => raft::codec::HelloResponse,
            raft::identity::ClusterId => raft::ClusterId,
            raft::identity::Identity => raft::store::identity::Identity,
            raft::log_store::LogStore => raft::store::log_store::LogStore,
            raft::machine::Turns => raft::platform::Turns,
            raft::runtime::Runtime => raft::platform::runtime::Runtime,
            raft::wal::disk::Directory => raft::platform::disk::Directory,
            raft::wal::record::Entry => raft::store::wal::record::Entry,
        ];
        for (path, old, new) in pairs {
            assert_eq!(old, new, "{path}");
        }
    }
}
