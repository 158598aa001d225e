//! Commands that operate a cluster: members, workers, access and shared resources.

pub(crate) mod api;
pub(crate) mod audit;
pub(crate) mod channel;
mod clock;
pub mod cluster;
pub(crate) mod config;
pub(crate) mod connection;
mod gc;
pub(crate) mod health;
pub(crate) mod login;
mod login_oidc;
pub(crate) mod namespace;
mod namespace_removal;
mod offboard;
pub(crate) mod pool;
pub mod raft_log;
pub mod secret;
pub(crate) mod session;
pub(crate) mod setting;
pub(crate) mod token;
pub mod upgrade;
pub(crate) mod user;
pub mod worker;
mod worker_credential;
mod worker_demand;
mod worker_health;
