//! The lookups and writes that several handlers, or a handler and the planning, share.

pub(crate) mod account;
pub(crate) mod asset;
pub(crate) mod channel;
pub(crate) mod cluster;
pub(crate) mod connection;
pub(crate) mod date;
pub(crate) mod deploy;
pub(crate) mod file;
pub(crate) mod listing;
pub(crate) mod live;
pub(crate) mod precondition;
pub(crate) mod recent;
pub(crate) mod reveal;
pub(crate) mod run;
pub(crate) mod schedule;
pub(crate) mod setting;
pub(crate) mod setting_use;
pub(crate) mod task;
pub(crate) mod token_terms;
pub(crate) mod upload;
mod upload_limit;
pub(crate) mod workflow;
