//! Durability tests: the log and the identity file under crashes, I/O errors and corruption.

mod commit;
mod crash;
mod failure;
mod fuzz;
mod identity;
mod model;
// Shared with the unit tests of the crate.
mod suite;
