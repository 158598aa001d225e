//! Presentation: tables, JSON and YAML output, progress displays, durations and times.
//!
//! Human-readable output may change between releases; machine-readable output may not. This layer
//! knows nothing about global options, exit codes or individual commands.

pub(crate) mod display;
pub(crate) mod duration;
pub(crate) mod local_time;
pub(crate) mod manual;
pub(crate) mod output;
pub(crate) mod progress;
pub(crate) mod rows;
pub(crate) mod sarif;
pub(crate) mod stdio;
pub(crate) mod worker_names;
pub(crate) mod workflow_status;
