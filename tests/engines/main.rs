//! End-to-end tests of remote jobs against real engines. `cargo test` runs the short form, and
//! `scripts/engines` and CI run every scenario.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod conformance;
mod docker;
mod docker_engine;
mod harness;
mod imported;
mod kubernetes;
mod matrix;
mod namespaces;
mod spark;
mod ssh;
mod templates;

use quorate_test_support::user;
