//! The shared state of one CLI invocation: global options, the selected context,
//! the connection, local files, signals and the exit code.
//!
//! A context's token is sent only to that context's addresses, and to verified members of their
//! cluster. This layer defines no commands.

pub mod accepted;
pub mod archive;
mod compiled;
pub mod confirm;
pub mod connect;
pub mod context;
pub(crate) mod credential_files;
pub(crate) mod day_list;
mod der;
pub mod destination;
pub(crate) mod discovery;
pub mod document;
pub(crate) mod env_file;
pub mod executor;
pub mod exit;
mod file_filter;
pub mod follow;
pub(crate) mod git;
pub(crate) mod ignore_rules;
pub(crate) mod last_run;
pub(crate) mod layout;
pub(crate) mod live_list;
pub(crate) mod members;
pub mod namespace;
pub mod options;
pub(crate) mod package;
pub(crate) mod parallel;
pub mod params;
pub(crate) mod params_file;
pub mod project;
pub(crate) mod provenance;
pub(crate) mod python;
pub(crate) mod python_file;
pub(crate) mod run_filter;
pub mod scratch;
pub(crate) mod selection;
pub mod signals;
pub mod stranded;
pub mod temporary;
pub(crate) mod text_file;
pub(crate) mod transfer;
pub(crate) mod trust;
pub(crate) mod workflow_arg;

/// Whether this build lacks the server and the worker, so hints must not recommend them.
pub const IS_CLIENT_ONLY: bool = cfg!(any(client_only, not(target_os = "linux")));
