//! Tools that work on the data directory of a stopped node.
//!
//! [`verify`] replays a log and checks its invariants. [`restore`] creates a new cluster from a
//! backup, or from one surviving node.
//!
//! Invariant: each tool locks the directory whose node it reads, so it fails if that node is
//! running. No tool uses the network.

mod placement;
pub(crate) mod restore;
pub(crate) mod verify;
