//! The test harness. It does not depend on the product, so the tests of every crate can use it.

#![allow(clippy::unwrap_used, clippy::missing_panics_doc, reason = "a test fails by panicking")]
#![allow(
    missing_docs,
    missing_debug_implementations,
    clippy::missing_errors_doc,
    reason = "only tests use these items"
)]

pub mod book;
#[cfg(feature = "browser")]
pub mod browser;
pub mod database;
pub mod docker;
pub mod environment;
pub mod http;
pub mod issuer;
#[cfg(feature = "kubernetes")]
pub mod kubernetes;
pub mod log;
pub mod machine;
pub mod mailbox;
pub mod minio;
pub mod ports;
pub mod proxy;
mod shared;
pub mod site;
pub mod size;
pub mod skip;
pub mod user;
pub mod vault;
