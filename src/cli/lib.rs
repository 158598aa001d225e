//! The client commands of the command line interface.
//!
//! - [`commands`] has one module per command or resource.
//! - [`session`] has what commands share: global options, the connection and exit codes.
//! - [`render`] formats values for terminals and for programs.
//!
//! Data goes to stdout and messages go to stderr. Commands that act on a cluster are ordinary API
//! clients. The commands that start or open a node are in the `quorate` package.
//!
//! This crate is a part of the `quorate` executable, and makes no compatibility promise.

#![allow(
    missing_debug_implementations,
    missing_docs,
    clippy::missing_errors_doc,
    clippy::missing_panics_doc,
    clippy::new_without_default,
    rustdoc::private_intra_doc_links,
    reason = "these lints are for public libraries, and only the executable uses this crate"
)]

pub mod commands;
pub mod render;
pub mod session;
mod verb;

pub use verb::ClientVerb;
