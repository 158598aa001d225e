//! Runs real processes of the built binary and injects faults into them.
//!
//! The harness treats Quorate as a black box. It configures nodes with flags, queries them over
//! HTTP, and kills, freezes or partitions them or removes their disks.

pub(crate) mod bundle;
pub(crate) mod client;
pub(crate) mod cluster;
pub(crate) mod disk;
pub(crate) mod http;
pub(crate) mod ledger;
pub(crate) mod network;
pub(crate) mod node;
pub(crate) mod record;
pub(crate) mod seed;
pub(crate) mod switch;
mod sys;
pub(crate) mod wait;

pub(crate) use client::SOON;
pub(crate) use cluster::{Cluster, LONG_LEASE, Options};
pub(crate) use http::{NoResponse, Request, Response};
pub(crate) use quorate_test_support::gate::Gate;
pub(crate) use wait::until;

/// If set, a test that cannot run fails instead of being skipped.
const COMPULSORY: &str = "QUORATE_TESTS_COMPULSORY";

/// If set, tests repeat their faults more often. Set by `scripts/chaos --long`.
const LONG: &str = "QUORATE_TESTS_LONG";

fn is_set(variable: &str) -> bool {
    std::env::var_os(variable).is_some_and(|value| !value.is_empty())
}

/// Chooses between a test's short and long form.
pub(crate) fn short_or_long<T>(short: T, long: T) -> T {
    if is_set(LONG) { long } else { short }
}

/// Prints why a test is skipped, or fails it if tests are compulsory.
#[track_caller]
pub(crate) fn skip(reason: &str) {
    assert!(!is_set(COMPULSORY), "compulsory test cannot run here: {reason}");
    let name = std::thread::current().name().unwrap_or("a test").to_owned();
    // Write to stderr directly, because the test runner hides the output of passing tests.
    let line = format!("skipped {name}: {reason}\n");
    drop(std::io::Write::write_all(&mut std::io::stderr(), line.as_bytes()));
}
