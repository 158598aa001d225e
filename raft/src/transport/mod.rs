//! Outgoing Raft traffic: connections to peers, and the messages that travel on them.
//!
//! [`rpc_client`] multiplexes requests over one framed connection. [`connection`] adds reconnects
//! and the peer handshake. [`network`] implements openraft's network traits on top of both.
//!
//! Invariants:
//!
//! - No Raft message is sent before both nodes have checked each other for a rollback.
//! - Every call has a timeout, which follows the measured [`delays`].
//! - Heartbeats and votes never share a connection with entries or snapshots.
//!
//! Framing and authentication are in `codec`. Incoming requests are handled in `node::rpc_server`.

mod acknowledged;
pub(crate) mod append;
pub(crate) mod connection;
pub(crate) mod delays;
pub(crate) mod message;
pub(crate) mod network;
mod pipeline;
pub(crate) mod rpc_client;
