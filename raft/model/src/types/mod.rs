//! The data model: identifiers, workflow definitions, runs, tasks, workers and replies.
//!
//! These are plain values with methods that need nothing but their arguments. No module here knows
//! the cluster state or the commands, so the API, the history and the worker can use them alone.
//!
//! Most types are stored in the log, in snapshots or in the history, which imposes two rules:
//!
//! - bincode is positional, so the order of fields and variants is frozen. See [`mod@crate::format`]
//!   for how to add one.
//! - Field and variant names appear in JSON, and those of a workflow definition are hashed into its
//!   id. They never change, even where the type that they hold has a clearer name.

pub(crate) mod account;
pub(crate) mod alert;
pub(crate) mod alert_key;
pub(crate) mod alert_outbox;
pub(crate) mod asset;
pub(crate) mod audit;
pub(crate) mod backfill;
pub(crate) mod bundle;
pub(crate) mod calendar;
pub(crate) mod checkpoint;
pub(crate) mod checksum;
pub(crate) mod child;
pub(crate) mod concurrency;
pub(crate) mod condition;
pub(crate) mod connection;
pub(crate) mod date;
pub(crate) mod date_parts;
pub(crate) mod date_record;
pub(crate) mod deploy;
pub(crate) mod effect;
pub(crate) mod environment_history;
pub(crate) mod exit;
pub(crate) mod failure;
pub(crate) mod freshness;
pub(crate) mod gate;
pub(crate) mod id;
pub(crate) mod intervention;
pub(crate) mod job;
pub(crate) mod journal;
pub(crate) mod late_result;
pub(crate) mod lineage;
pub(crate) mod namespace;
pub(crate) mod namespace_error;
pub(crate) mod namespace_record;
pub(crate) mod pool;
pub(crate) mod progress;
pub(crate) mod reason;
pub(crate) mod received;
pub(crate) mod rejection;
pub(crate) mod renames;
pub(crate) mod repair;
pub(crate) mod reply;
pub(crate) mod reuse;
pub(crate) mod rollback;
pub(crate) mod run;
pub(crate) mod run_summary;
pub(crate) mod schedule;
#[cfg(feature = "schemars")]
mod schema;
pub(crate) mod secret;
pub(crate) mod secret_source;
pub(crate) mod serial;
pub(crate) mod setting;
pub(crate) mod standing;
pub(crate) mod task;
pub(crate) mod timer;
pub(crate) mod token;
pub(crate) mod token_terms;
pub(crate) mod trigger;
pub(crate) mod turn;
pub(crate) mod version_tag;
pub(crate) mod wait;
pub(crate) mod work;
pub(crate) mod worker;
pub(crate) mod worker_credential;
pub(crate) mod workflow;
