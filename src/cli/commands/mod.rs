//! The commands, grouped by subject. Each module has a command's arguments and its implementation.
//!
//! To add a command, write its module, then add a variant and a dispatch arm in `src/cli/mod.rs`.

pub(crate) mod admin;
pub(crate) mod help;
pub(crate) mod runs;
pub(crate) mod workflows;
