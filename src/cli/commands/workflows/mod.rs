//! Commands that write, check, store and schedule workflows.

pub(crate) mod apply;
pub(crate) mod calendar;
pub(crate) mod cursor;
mod deploy;
pub(crate) mod diff;
pub(crate) mod format;
pub(crate) mod graph;
pub(crate) mod import;
pub(crate) mod init;
pub(crate) mod missing;
pub(crate) mod notices;
pub(crate) mod older;
mod ownership;
mod rename;
pub(crate) mod retention;
pub(crate) mod rollback;
pub(crate) mod schedule;
pub(crate) mod schema;
pub mod settings;
pub(crate) mod target;
pub(crate) mod template;
pub(crate) mod upstreams;
pub(crate) mod validate;
pub(crate) mod workflow;
