//! The outgoing HTTP client, used by `http` tasks and by alert delivery.
//!
//! Users must not be able to reach services meant only for this machine through it. See
//! [`egress_policy`].

mod certificate;
mod connection;
mod egress_policy;
mod exchange;
pub(crate) mod failure;
mod proxy;
mod response;
mod tls;

pub(crate) use certificate::certificate_validity;
pub(crate) use connection::resolve_host;
pub(crate) use egress_policy::{EVERYWHERE, LOOPBACK, Network};
pub(crate) use exchange::{HttpRequest, RequestOptions, address};
pub(crate) use proxy::Proxies;
pub(crate) use response::Response;
pub(crate) use tls::TlsOptions;
