//! The HTTP API: server, client and wire types.
//!
//! This crate depends on the model and on the traits in [`backend`]. It does not depend on Raft or
//! on the implementations of those traits.
//!
//! ```text
//! client ─► seal ─► route ─► gate ─► Call, Write ─► handler ─► Backend
//!            │                │ checks the token and role
//!            │ adds the request ID and node headers, renders a Failure
//! ```
//!
//! The console (`ui`) sits in front of the API and calls it as an in-process client.

mod answer;
pub mod backend;
mod body;
pub mod channel;
pub mod client;
mod commit;
mod deed;
pub mod diff;
mod edge;
pub mod encoding;
pub mod error;
mod feed;
mod forward;
#[cfg(test)]
mod fuzz;
mod gate;
pub mod graph;
mod lines;
mod pack;
pub mod page;
mod parameter;
mod request;
mod site;
pub mod spec;
pub mod time;
pub mod token;
mod ui;
mod under_way;
mod v1;
pub mod view;
mod wait;
mod wish;

use std::sync::Arc;

use axum::{Router, middleware};

pub use answer::{
    APPLIED, HEADER_BYTES_MAX, INDEX, KNOWN_LEADER, LAST_CONTACT, LOG_OFFSET, NODE, REPLAYED,
    REQUEST_ID,
};
pub use edge::{STREAMS_MAX, WAIT_DEFAULT, WAIT_MAX, WAITS_MAX};
pub use feed::EVENTS_KEPT_MAX;
pub use gate::Gate;
pub use parameter::{PARAMETERS, Parameter};
pub use request::{BODY_BYTES_MAX, BODY_TIME_MAX, IDEMPOTENCY_KEY};
pub use under_way::PATIENCE;
pub use v1::{ROUTES, Route};

use backend::Backend;
use edge::Edge;

/// Builds the router for the API and the console. Must be called within a Tokio runtime, because it
/// spawns a task that follows the backend's events until the backend is dropped.
pub fn router(backend: Arc<dyn Backend>, gate: Gate) -> Router {
    let edge = Arc::new(Edge::new(backend, gate));
    let seal = middleware::from_fn_with_state(Arc::clone(&edge), answer::seal);
    let forward = middleware::from_fn_with_state(Arc::clone(&edge), forward::forward);
    let api = v1::routes(&edge).layer(forward).layer(seal).with_state(Arc::clone(&edge));
    ui::before(api, edge).layer(pack::layer())
}
