//! The shared state of one CLI invocation: global options, the selected context,
//! the connection, local files, signals and the exit code.
//!
//! A context's token is sent only to that context's addresses. This layer defines no commands.

pub(crate) mod archive;
pub(crate) mod confirm;
pub(crate) mod connect;
pub(crate) mod context;
pub(crate) mod day_list;
pub(crate) mod discovery;
pub(crate) mod document;
pub(crate) mod env_file;
pub(crate) mod exit;
pub(crate) mod follow;
pub(crate) mod ignore_rules;
pub(crate) mod last_run;
pub(crate) mod live_list;
pub(crate) mod options;
pub(crate) mod params;
pub(crate) mod params_file;
pub(crate) mod pid_one;
pub(crate) mod project;
pub(crate) mod run_filter;
pub(crate) mod scratch;
pub(crate) mod selection;
pub(crate) mod signals;
pub(crate) mod text_file;
pub(crate) mod transfer;
pub(crate) mod trust;
pub(crate) mod workflow_arg;
