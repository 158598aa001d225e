//! The code that the server, the worker and the CLI share: session messages, outgoing HTTP, file
//! patterns, stored task output and logging.
//!
//! This crate is a part of the `quorate` executable, and makes no compatibility promise.

#![allow(
    missing_debug_implementations,
    missing_docs,
    clippy::missing_errors_doc,
    clippy::missing_panics_doc,
    clippy::should_implement_trait,
    rustdoc::private_intra_doc_links,
    reason = "these lints are for public libraries, and only the executable uses this crate"
)]

pub mod authority;
pub mod bucket;
pub mod csv;
pub mod database_url;
pub mod escape;
pub mod glob;
pub mod http;
mod log_filter;
pub mod logging;
#[cfg(feature = "mail")]
pub mod mail;
pub mod output;
pub mod protocol;
pub mod task;
pub mod text_file;
