//! Presentation: tables, JSON and YAML output, progress displays, durations and times.
//!
//! Human-readable output may change between releases; machine-readable output may not. This layer
//! knows nothing about global options, exit codes or individual commands.

pub mod display;
pub mod duration;
pub mod local_time;
pub mod manual;
pub mod output;
pub mod progress;
pub(crate) mod rows;
pub(crate) mod sarif;
pub mod stdio;
pub(crate) mod worker_names;
pub(crate) mod workflow_status;
