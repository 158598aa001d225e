//! The outgoing HTTP client, used by `http` tasks and by alert delivery.
//!
//! Users must not be able to reach services meant only for this machine through it. See
//! [`egress_policy`].

mod egress_policy;
mod exchange;
pub(crate) mod failure;
mod tls;

pub(crate) use egress_policy::{LOOPBACK, Network};
pub(crate) use exchange::{HttpRequest, RequestOptions, Response, address, resolve_host};
pub(crate) use tls::TlsOptions;
