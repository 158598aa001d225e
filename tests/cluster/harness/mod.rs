//! Runs real processes of the built binary and injects faults into them.
//!
//! The harness treats Quorate as a black box. It configures nodes with flags, queries them over
//! HTTP, and kills, freezes or partitions them or removes their disks.

pub(crate) mod bundle;
pub(crate) mod client;
pub(crate) mod cluster;
pub(crate) mod disk;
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
pub(crate) use quorate_test_support::http;
pub(crate) use quorate_test_support::skip::{skip, skipped};
pub(crate) use wait::{until, within};

/// If set, tests repeat their faults more often. Set by `scripts/chaos --long`.
const LONG: &str = "QUORATE_TESTS_LONG";

/// Chooses between a test's short and long form.
pub(crate) fn short_or_long<T>(short: T, long: T) -> T {
    if std::env::var_os(LONG).is_some_and(|value| !value.is_empty()) { long } else { short }
}
