//! The replicated log of Quorate: one Raft group (openraft) on a write-ahead log.
//!
//! Each [`Node`] holds a copy of the `quorate-model` state in memory, and changes it only by
//! applying committed entries. Finished runs and audit records move to the [`History`] on disk.
//! Write with [`Node::propose`]. For a linearizable read, call [`Node::catch_up`] and then
//! [`Node::with_state`].
//!
//! # Invariants
//!
//! - A proposal succeeds only after a quorum has fsynced it and the leader has applied it.
//! - A node that cannot trust its disk, its log or its state stops. It never skips an entry.
//! - Node ids and fencing tokens are never reused, even after a restore.
//!
//! The crate's README has the full contract and the layout of the data directory.
//!
//! # Layers
//!
//! Each layer imports only from the layers listed before it.
//!
//! | layer | responsibility |
//! |---|---|
//! | `error` | The errors that callers branch on |
//! | `platform` | Clocks, randomness, tasks, sockets and disks, which a simulation can replace |
//! | `types`, [`codec`], `options` | openraft's type configuration, frames and encoding, settings |
//! | [`store`] | The write-ahead log, snapshots, the history and the node's identity |
//! | `replica` | The state machine that applies entries |
//! | `transport` | Connections to peers, and outgoing Raft RPCs |
//! | `node` | Proposals, reads, membership, incoming RPCs and background tasks |
//! | `offline` | Verification, restore and recovery of a stopped node |
//!
//! # Not in this crate
//!
//! The meaning of a request is defined in `quorate-model`. The `quorate` binary listens for
//! connections, schedules tasks and carries out [`Effects`]. HTTP is in `quorate-api`.

pub mod codec;
#[cfg(test)]
mod compat_tests;
mod error;
#[cfg(test)]
mod fuzz;
mod node;
mod offline;
mod options;
#[doc(hidden)] // for simulations
pub mod platform;
mod replica;
#[cfg(any(test, feature = "sim-disk"))]
#[doc(hidden)] // for this crate's integration tests
#[allow(clippy::unwrap_used, reason = "a test fails by panicking")]
pub mod sim_disk;
pub mod store;
mod transport;
#[doc(hidden)] // for this crate's integration tests
pub mod types;

pub use error::{HistoryError, JoinError, OpenError, ProposeError};
pub use node::formation::{Admission, Formation, FormationError, FormationOptions};
pub use node::leadership::Leadership;
pub use node::membership::Joined;
pub use node::open::{existing_identity, holds_node};
pub use node::proposals::{Committed, PROPOSALS_QUEUED_MAX, ProposalCounts, REQUEST_BYTES_MAX};
pub use node::status::{Member, Status};
pub use node::tasks::divergence::{ConsistencyCheck, StateMismatch};
pub use node::time_travel::{CommittedEntry, ENTRIES_MAX, LogReadError};
pub use node::upgrade::{MemberRelease, Release};
pub use node::vitals::Vitals;
pub use node::{Node, ask_to_join, ask_to_join_secured};
pub use offline::restore::{
    LocalData, RestoredCluster, finish_recovery, local_data, recover, recover_as, restore,
    restore_as,
};
pub use offline::verify::{VerifyReport, verify};
pub use options::{Options, SNAPSHOT_AFTER_DEFAULT, Start, Timing};
pub use platform::cluster_id::ClusterId;
pub use platform::disk_space::{DiskPressure, DiskUsage};
#[doc(hidden)] // for simulations
pub use platform::kv::{Pair, Range, Store, Tree};
pub use replica::state_machine::Effects;
pub use replica::wall_clock::{CLOCK_JUMP_ACCEPTED_AFTER, ClockJump};
pub use store::bundles::{BundleStore, IncomingBundle};
pub use store::health::{SYNC_BOUNDS, StorageState, StorageStatus, SyncTimes};
pub use store::history::{
    History, HistoryCondition, HistoryLoss, HistoryQuery, LIST_RUNS_MAX, SUMMARIES_MAX,
};
pub use store::snapshot::backup::{Backup, Unpacked, inspect, state_of_backup, unpack};
pub use store::snapshot::newer::{BACKUP_START_BYTES, NewerBackup, backup_index, inspect_newer};
