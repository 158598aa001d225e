//! The HTTP plumbing that all handlers share: state, extractors, errors and middleware.
//!
//! ```text
//! request ─► proxy ─► finalize ─► forward ─► auth ─► extractors ─► handler ─► commit ─► Backend
//! ```
//!
//! - A write reaches the log only after the caller's role and workflow scope are checked in the
//!   namespace that it changes.
//! - A read reflects every acknowledged write, unless the request asks for a stale read.
//! - Unknown query parameters and body fields are rejected.
//! - Handlers return errors as values. Only the outermost middleware renders them.
//!
//! This layer defines no routes. They are in `v1` and `console`.

pub(crate) mod auth_mode;
pub(crate) mod body;
pub(crate) mod bundle;
pub(crate) mod caller;
pub(crate) mod commit;
pub(crate) mod context;
pub(crate) mod encryption;
pub(crate) mod error;
pub(crate) mod external_op;
pub(crate) mod external_url;
pub(crate) mod feed;
pub(crate) mod handler;
pub(crate) mod identity;
pub(crate) mod inflight;
pub(crate) mod log_lines;
pub(crate) mod long_poll;
pub(crate) mod memory;
pub(crate) mod middleware;
pub(crate) mod numbers;
pub(crate) mod parameter;
pub(crate) mod password;
pub(crate) mod refusals;
pub(crate) mod request;
pub(crate) mod response;
pub(crate) mod roles;
pub(crate) mod selection;
pub(crate) mod shared_backend;
pub(crate) mod sign_in;
pub(crate) mod target;
