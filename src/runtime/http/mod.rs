//! The outgoing HTTP client, used by `http` tasks and by alert delivery.
//!
//! Users must not be able to reach services meant only for this machine through it. See
//! [`egress_policy`].

mod certificate;
mod connection;
mod egress_policy;
mod exchange;
pub mod failure;
mod pool;
mod proxy;
mod response;
mod tls;

pub use certificate::certificate_validity;
pub use connection::resolve_host;
pub use egress_policy::{EVERYWHERE, LOOPBACK, Network};
pub use exchange::{HttpRequest, RequestOptions, address, becomes_get};
pub(crate) use pool::Pool;
pub use pool::Route;
pub use proxy::Proxies;
pub use response::Response;
pub use tls::TlsOptions;
