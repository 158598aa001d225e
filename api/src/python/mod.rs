//! The Python package that the CLI embeds.

mod read;

pub use read::read_modules;

/// The path and the source of each module, as the build script found them.
pub const MODULES: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/python_modules.rs"));
