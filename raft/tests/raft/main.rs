//! The integration tests of the raft crate, in one binary to save link time.

#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

mod cluster;
mod storage;
