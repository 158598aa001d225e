//! Builds workflows, schedules and large states for the model's tests.

#![allow(clippy::missing_panics_doc, reason = "a test fails by panicking")]
#![allow(
    missing_docs,
    missing_debug_implementations,
    clippy::missing_errors_doc,
    reason = "only tests use these items"
)]

pub mod notation;
pub mod schedule_notation;
pub mod workloads;
