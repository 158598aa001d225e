//! The services of a node on top of the replicated state: the leader's loops, the API backend,
//! bundles and inputs, notifications, file triggers, metrics and traces.
//!
//! The state changes only through committed Raft entries. This layer runs no tasks and never
//! imports the worker; it reaches workers through the [`protocol`](quorate_runtime::protocol).
//! The `quorate` package starts these services.
//!
//! This crate is a part of the `quorate` executable, and makes no compatibility promise.

#![allow(
    missing_debug_implementations,
    missing_docs,
    clippy::missing_errors_doc,
    clippy::missing_panics_doc,
    rustdoc::private_intra_doc_links,
    reason = "these lints are for public libraries, and only the executable uses this crate"
)]

pub mod acceptor;
mod api_access;
mod audit_log;
pub mod backend;
pub mod backups;
pub mod bundles;
pub mod caps;
pub mod conditions;
pub mod copies;
mod credential;
mod dates;
mod file_triggers;
mod group_mapping;
mod health_monitor;
mod inputs;
pub mod keyring;
pub mod ldap;
pub mod leader;
pub mod lineage;
mod measurements;
pub(crate) mod metrics;
pub mod metrics_history;
pub mod notifier;
pub mod object_store;
pub mod oidc;
mod provider_file;
pub mod retention;
pub(crate) mod run_metrics;
mod safeguard;
pub mod secret_sources;
pub mod services;
pub mod snapshot_backend;
mod storage_relief;
mod storage_watch;
pub mod tls;
pub mod traces;
pub mod waiting;
mod worker_metrics;
mod workflow_metrics;
