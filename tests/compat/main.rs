//! Compatibility with version 0.1.0, checked against the fixtures in `v1/`.
//!
//! The released binary wrote the fixtures. Tests work on copies and never rewrite them, whatever
//! `UPDATE_GOLDENFILES` says. A failure here means that an upgrade would break: fix the code.

mod client;
mod definitions;
mod harness;
mod interfaces;
mod replay;
mod stored;
mod variants;
