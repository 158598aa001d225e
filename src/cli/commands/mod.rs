//! The commands, grouped by subject. Each module has a command's arguments and its implementation.
//!
//! To add a command, write its module, then add a variant and a dispatch arm in `src/cli/verb.rs`.

pub mod admin;
pub mod airflow;
pub mod migrate;
pub mod runs;
pub mod workflows;
