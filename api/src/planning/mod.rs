//! Turns a request into the command that stores a workflow, or starts runs and repairs.
//!
//! Planning reads the state and the history, and applies the [safeguards](safeguard). The handlers
//! in `v1` parse the request and call it.

pub(crate) mod approver;
mod asset_day;
pub(crate) mod assets;
pub(crate) mod backfill_check;
pub(crate) mod backfill_dates;
pub(crate) mod backfill_times;
pub(crate) mod bypass;
pub(crate) mod consent;
pub(crate) mod conversion;
pub(crate) mod date_check;
mod dated_rows;
pub(crate) mod deletion;
pub(crate) mod deploy;
pub(crate) mod document;
pub(crate) mod event_body;
pub(crate) mod followers;
pub(crate) mod guard;
pub(crate) mod issue;
pub(crate) mod latest;
pub(crate) mod link;
mod outdated;
mod overrides;
pub(crate) mod params;
pub(crate) mod preview;
pub(crate) mod references;
pub(crate) mod repair;
pub(crate) mod rerun;
pub(crate) mod rollback;
pub(crate) mod safeguard;
pub(crate) mod settings;
pub(crate) mod start;
pub(crate) mod timeline;
