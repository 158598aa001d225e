//! End-to-end tests of remote jobs against real engines.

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
