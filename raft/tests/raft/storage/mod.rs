//! Durability tests: the log and the identity file under crashes, I/O errors and corruption.

#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

mod commit;
mod crash;
mod failure;
mod fuzz;
mod identity;
mod model;
mod sim_disk;
mod suite;
