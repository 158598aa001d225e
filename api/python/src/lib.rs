//! The Python package that the CLI embeds. This crate has no compatibility promise.
//!
//! It is a crate of its own, so that an edit to a Python file recompiles only the CLI.

mod read;

pub use read::read_modules;

/// The path and the source of each module, as the build script found them.
pub const MODULES: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/python_modules.rs"));
