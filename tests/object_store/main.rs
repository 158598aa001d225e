//! End-to-end tests of the stores outside the cluster: `--object-store` and `s3://` patterns on MinIO
//! and on a directory, and secrets in Vault and in a folder.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod harness;
mod identity;
mod listings;
mod outages;
mod patterns;
mod restore;
mod runbooks;
mod secrets;
mod services;
mod settings;
