//! Deterministic simulation testing: a whole cluster in one thread, with faults chosen by a seed.
//!
//! The real nodes, leader duties, sessions, leases and outboxes run. The network (turmoil), clocks,
//! disks, task processes and a remote [engine] are simulated. In the safety phase any fault may
//! occur, and the [invariants] are checked at every step. In the liveness phase all faults are
//! healed, except for permanent ones that a cluster must tolerate, and every acknowledged run must
//! finish.
//!
//! Each seed draws its [hardware], and first checks the [availability] of a cluster on it. A last
//! cluster has one of the [accidents].
//!
//! Each seed runs in its own process, because some counters are process-wide.

mod accidents;
mod active_fault;
mod availability;
mod background;
mod cluster;
mod cpu;
mod damage;
mod disk;
mod engine;
mod faults;
mod formation;
mod hardware;
mod invariants;
mod keeper;
mod machines;
mod network;
mod oracle;
mod processes;
mod results;
mod rng;
mod server;
mod store;
mod tests;
mod trace;
mod verdict;
mod wipes;
