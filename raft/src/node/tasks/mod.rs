//! The background tasks of a node, one per module. `node::open` spawns them.
//!
//! Each task holds a weak reference to the node, and upgrades it only for one round of work. So no
//! task keeps a dropped node alive.

pub(super) mod address;
pub(super) mod disk_full;
pub(crate) mod divergence;
pub(super) mod handover;
pub(super) mod history_repair;
pub(super) mod maintenance;
mod pace;
pub(super) mod probe;
mod replacement;
mod snapshots;
pub(super) mod timers;
