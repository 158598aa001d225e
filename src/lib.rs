//! The `quorate` executable: connects the CLI, the server and the worker.
//!
//! This library is internal. It exists for the executable and its tests, and
//! makes no compatibility promise. Programs that talk to a cluster use `quorate-api`.
//!
//! | Module | Role |
//! |---|---|
//! | `commands` | The command line, and the commands that start or open a node |
//! | `daemon` | Configures and starts a server process, with its embedded worker |
//!
//! The client-only build lacks everything under `cfg(node)`, which `build.rs` sets.
//!
//! Every change to another crate recompiles this one, so keep it small.

mod commands;
#[cfg(node)]
mod daemon;
#[cfg(node)]
#[doc(hidden)]
pub mod internal;

#[doc(hidden)]
pub use commands::main;
// Cargo.toml says why this is a dependency.
use unicode_segmentation as _;
