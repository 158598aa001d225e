//! The services of a node on top of the replicated state: the leader's loops, the API backend,
//! bundles and inputs, notifications, file triggers, metrics and traces.
//!
//! The state changes only through committed Raft entries. This layer runs no tasks and never
//! imports the worker; it reaches workers through the [`protocol`](crate::protocol).
//! [`daemon`](crate::daemon) starts these services.

pub(crate) mod acceptor;
pub(crate) mod backend;
pub(crate) mod backups;
pub(crate) mod bundles;
pub(crate) mod caps;
mod credential;
pub(crate) mod file_triggers;
pub(crate) mod health_monitor;
mod inputs;
pub(crate) mod keyring;
pub(crate) mod leader;
pub(crate) mod metrics;
pub(crate) mod metrics_history;
pub(crate) mod notifier;
pub(crate) mod oidc;
pub(crate) mod retention;
pub(crate) mod run_metrics;
pub(crate) mod snapshot_backend;
pub(crate) mod tls;
pub(crate) mod traces;
pub(crate) mod waiting;
