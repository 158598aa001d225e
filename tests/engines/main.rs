//! End-to-end tests of remote jobs against real engines.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod conformance;
mod docker;
mod docker_engine;
mod hadoop;
mod harness;
mod imported;
mod kubernetes;
mod matrix;
mod namespaces;
mod spark;
mod ssh;
mod templates;

use quorate_test_support::user;
