//! A few tests of the real binary, for `cargo test`. They need no root and no outside program, and
//! must pass on a busy machine. `scripts/test` runs the system suites, which go further.

mod backup;
mod cluster;
mod faults;
mod local;
mod network;
mod server;

use quorate_test_support::user;
