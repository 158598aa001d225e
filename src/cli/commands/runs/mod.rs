//! Commands that start, inspect and control runs and their tasks.

pub(crate) mod amend;
pub(crate) mod approval;
pub(crate) mod artifacts;
mod availability;
pub(crate) mod backfill;
mod backfill_wait;
pub(crate) mod bulk;
mod calls;
mod cause;
pub(crate) mod control;
mod date_args;
pub(crate) mod dates;
pub(crate) mod decision;
pub mod describe;
pub(crate) mod events;
pub(crate) mod get;
pub(crate) mod list;
pub mod local;
mod log_search;
pub mod logs;
pub(crate) mod repair;
mod restored;
pub(crate) mod retry;
pub mod submit;
mod target;
pub(crate) mod top;
pub(crate) mod why;
