//! The implementation of the `quorate` executable: the CLI, the server and the worker.
//!
//! This library is internal. It exists for the executable, the simulation and the benchmarks, and
//! makes no compatibility promise. Programs that talk to a cluster use `quorate-api`.
//!
//! Each layer imports only from the layers below it:
//!
//! | Layer | Role |
//! |---|---|
//! | `cli` | Commands and their output |
//! | `daemon` | Configures and starts a server process, with its embedded worker |
//! | `server`, `worker` | Scheduling and execution; neither imports the other |
//! | `output` | Storage of task logs and artifacts |
//! | `protocol`, `http`, `glob`, `text_file`, `logging` | Session messages and shared code |
//!
//! The state machine is in `quorate-model`, replication in `quorate-raft`, and the HTTP API in
//! `quorate-api`.

mod cli;
#[cfg(test)]
mod compat_tests;
mod daemon;
mod escape;
mod glob;
mod http;
#[doc(hidden)]
pub mod internal;
mod logging;
mod output;
mod protocol;
mod server;
mod text_file;
mod worker;

#[doc(hidden)]
pub use cli::main;
