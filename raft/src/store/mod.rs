//! Durable storage: everything that a node keeps in its data directory.
//!
//! | module | contents |
//! |---|---|
//! | `wal`, `log_store` | Votes and entries in a write-ahead log, and its adapter to openraft |
//! | `snapshot` | Snapshot files and backups |
//! | `bundles` | The archives of project files |
//! | `history` | Finished runs and audit records |
//! | [`identity`], `peers` | Node ids and watermarks, which detect a wiped or rolled-back node |
//! | `health` | Whether the disk is full or has failed |
//!
//! Invariants:
//!
//! - Votes and entries are fsynced, in order, before they are acknowledged.
//! - A failed write or fsync is never retried, and stops the node. Only a write that finds the
//!   disk full may wait and try again.
//! - The log is purged only up to a snapshot, and the history is durable up to every snapshot.
//!
//! This layer does not decide which entries are committed, and does not use the network.

pub(crate) mod bundles;
mod chunks;
pub(crate) mod founding;
pub(crate) mod health;
pub(crate) mod history;
pub mod identity;
#[doc(hidden)] // for this crate's integration tests
pub mod log_store;
pub(crate) mod peers;
pub(crate) mod snapshot;
#[doc(hidden)] // for this crate's integration tests
pub mod wal;
