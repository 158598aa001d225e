//! Commands that operate a cluster: servers, workers, backups, access and shared resources.

pub(crate) mod api;
pub(crate) mod at;
pub(crate) mod audit;
pub(crate) mod ca;
pub(crate) mod channel;
pub(crate) mod cluster;
pub(crate) mod cluster_keys;
pub(crate) mod config;
pub(crate) mod doctor;
pub(crate) mod health;
pub(crate) mod login;
mod login_oidc;
pub(crate) mod pool;
pub(crate) mod raft_log;
pub(crate) mod recover;
pub(crate) mod secret;
pub(crate) mod serve;
pub(crate) mod session;
pub(crate) mod setting;
mod shutdown;
pub(crate) mod snapshot;
pub(crate) mod token;
pub(crate) mod upgrade;
pub(crate) mod user;
pub(crate) mod verify;
pub(crate) mod worker;
mod worker_credential;
