//! What one invocation of the CLI needs besides its command: global options, the selected context,
//! the connection, local files, signals and the exit code.
//!
//! A context's token is sent only to that context's addresses. This layer defines no commands.

pub(crate) mod confirm;
pub(crate) mod connect;
pub(crate) mod context;
pub(crate) mod document;
pub(crate) mod exit;
pub(crate) mod follow;
pub(crate) mod last_run;
pub(crate) mod live_list;
pub(crate) mod options;
pub(crate) mod scratch;
pub(crate) mod signals;
pub(crate) mod workflow_arg;
