//! The replicated state machine: this node's copy of the state, built from committed entries.
//!
//! [`state_machine`] applies entries, publishes their effects, and builds and installs snapshots.
//! [`log_clock`] supplies the timestamps of new entries, from the filtered [`wall_clock`].
//! [`digests`] hashes the state, so that nodes can compare it.
//!
//! Invariants: entries are applied in log order and never skipped, and an entry that cannot be
//! applied stops the node. The state depends only on the log, never on a local clock.
//!
//! The meaning of a request is defined in `quorate-model`. This layer does not use the network:
//! `node::tasks` exchanges digests and clock readings with peers.

pub(crate) mod digests;
pub(crate) mod log_clock;
pub(crate) mod state_machine;
pub(crate) mod wall_clock;

/// A handle to the openraft core that drives the state machine.
pub(crate) type Raft = crate::types::Raft<state_machine::StateMachine>;
