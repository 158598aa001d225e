//! The outgoing HTTP client, used by `http` tasks and by alert delivery.
//!
//! Users must not be able to reach services meant only for this machine through it. See [`reach`].

mod exchange;
mod reach;
mod tls;

pub(crate) use exchange::{Question, Response, Way, address, look_up};
pub(crate) use reach::{LOOPBACK, Network};
pub(crate) use tls::Trust;
