//! End-to-end tests of the built-in task kinds. Each runs the built binary on a workflow file,
//! against a local server that records its requests.

mod connections;
#[cfg(feature = "sql")]
mod copy;
mod dolphin_site;
#[cfg(feature = "sql")]
mod dolphin_sql;
#[cfg(feature = "sql")]
mod expectation;
mod fence;
mod http;
mod http_outcome;
mod http_standards;
mod job;
mod proxy;
#[cfg(feature = "sql")]
mod silent_peer;
#[cfg(feature = "sql")]
mod sql;
#[cfg(feature = "sql")]
mod sql_client;
#[cfg(feature = "sql")]
mod sql_jdbc;
#[cfg(feature = "sql")]
mod sql_outcome;
#[cfg(feature = "sql")]
mod sql_values;
mod tls;
mod whole;
#[cfg(not(feature = "sql"))]
mod without;

use quorate_test_support::{database, site, user};
