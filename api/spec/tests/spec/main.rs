//! Tests of the workflow file compiler: golden files, size limits and run parameters.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod cron;
mod exposure;
mod golden;
mod limits;
mod params;
mod pasted;
mod project;
mod values;
mod warnings;
