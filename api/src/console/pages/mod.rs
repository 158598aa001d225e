//! The page handlers, one module per page or resource.
//!
//! A handler reads from the API with the caller's token and renders a file of `api/ui/templates`.

pub(crate) mod approval;
pub(crate) mod asset;
pub(crate) mod audit;
pub(crate) mod backfill;
pub(crate) mod bulk;
mod calls;
pub(crate) mod cause;
pub(crate) mod channel;
pub(crate) mod cluster;
pub(crate) mod connection;
pub(crate) mod dependency;
pub(crate) mod deploy;
pub(crate) mod docs;
pub(crate) mod editor;
pub(crate) mod files;
pub(crate) mod home;
mod later;
pub(crate) mod log;
pub(crate) mod log_search;
pub(crate) mod logs;
pub(crate) mod models;
pub(crate) mod namespace;
pub(crate) mod nested;
pub(crate) mod numbers;
pub(crate) mod offboard;
pub(crate) mod pool;
mod previews;
mod python;
pub(crate) mod repair;
pub(crate) mod retry;
pub(crate) mod run;
pub(crate) mod runs;
pub(crate) mod schedule;
pub(crate) mod setting;
pub(crate) mod start;
mod steps;
pub(crate) mod task;
pub(crate) mod token;
pub(crate) mod trend;
pub(crate) mod user;
pub(crate) mod version;
pub(crate) mod worker;
pub(crate) mod workflow;
