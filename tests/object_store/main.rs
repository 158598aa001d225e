//! End-to-end tests of `--object-store` and of `s3://` patterns, on MinIO and on a directory.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod harness;
mod outages;
mod patterns;
mod restore;
mod services;
mod settings;
