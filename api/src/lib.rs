//! The REST API server and the web console.
//!
//! [`router`] serves both over a [`Backend`]. The layers, lowest first, import only downwards:
//!
//! | Layer | Contents |
//! |---|---|
//! | `language` | Translation of the console and of alerts |
//! | [`backend`], [`channel`] | The interface to the cluster; notification channel formats |
//! | `server` | Shared state, extractors, errors and middleware |
//! | `resource` | Lookups and writes that several handlers share |
//! | `planning` | Turns requests into runs and repairs, with their safeguards |
//! | `v1` | The route table and the handlers |
//! | `console` | HTML pages, which call `v1` as an in-process client |
//!
//! This crate does not depend on Raft, storage or workers, and it does not open a listener. It
//! re-exports the workflow compiler ([`spec`]), the client ([`client`]) and the wire types.

#[doc(hidden)]
pub mod artifact_list;
pub mod backend;
pub mod channel;
mod console;
#[cfg(test)]
mod fuzz;
mod language;
mod planning;
mod resource;
mod server;
mod v1;

use std::sync::Arc;

use axum::{Router, middleware};

pub use planning::guard::{WithState, check_unattended_start};
pub use quorate_client as client;
pub use quorate_spec as spec;
pub use quorate_wire::header::{
    APPLIED, DEPENDENTS, IDEMPOTENCY_KEY, INDEX, KNOWN_LEADER, LAST_CONTACT, LOG_OFFSET, NODE,
    REPLAYED, REQUEST_ID,
};
pub use quorate_wire::request::{BODY_BYTES_MAX, WAIT_DEFAULT, WAIT_MAX};
pub use quorate_wire::worker_credential;
pub use quorate_wire::{
    bundle, diff, encoding, error, graph, page, pkce, previews, request, time, token, view,
};
pub use server::auth_mode::AuthMode;
pub use server::context::{STREAMS_MAX, WAITS_MAX};
pub use server::encryption::{Encrypted, NodeTls};
pub use server::external_url::ExternalUrl;
pub use server::feed::EVENTS_KEPT_MAX;
pub use server::inflight::PATIENCE;
pub use server::middleware::proxy::ProxyOptions;
pub use server::middleware::scope::ReadCheck;
pub use server::parameter::{PARAMETERS, Parameter};
pub use server::request::BODY_TIME_MAX;
pub use server::response::HEADER_BYTES_MAX;
pub use server::sign_in::{
    Directory, IdentityProvider, ProviderError, SESSION_LIFETIME_DEFAULT, SignInOptions,
};
pub use v1::{ROUTES, Route};

#[doc(hidden)]
pub use console::CONSOLE_ROUTES;

use backend::Backend;
use server::context::AppState;
use server::middleware::{compression, forward, proxy};
use server::response;

/// Optional settings of the router.
#[derive(Clone, Debug, Default)]
pub struct RouterOptions {
    /// How to reach the other nodes over TLS. Without it, requests to them use plain HTTP.
    pub node_tls: Option<NodeTls>,
    /// The lifetime of sessions, and the OpenID Connect provider.
    pub sign_in: SignInOptions,
    /// The external URL, and the trusted reverse proxies.
    pub proxy: ProxyOptions,
}

/// Builds the router for the API and the console. Must be called within a Tokio runtime, because it
/// spawns a task that follows the backend's events until the backend is dropped.
pub fn router(backend: Arc<dyn Backend>, auth_mode: AuthMode) -> Router {
    router_with(backend, auth_mode, RouterOptions::default(), None)
}

/// Like [`router`], with settings, and a directory for the names that are not those of local users.
pub fn router_with(
    backend: Arc<dyn Backend>,
    auth_mode: AuthMode,
    options: RouterOptions,
    directory: Option<Arc<dyn Directory>>,
) -> Router {
    let requires_https = options.node_tls.as_ref().is_some_and(|tls| tls.is_required);
    let proxy = (Arc::new(options.proxy), requires_https);
    let app =
        Arc::new(AppState::new(backend, auth_mode, options.node_tls, options.sign_in, directory));
    tokio::spawn(planning::repair::automatic::run(Arc::downgrade(&app)));
    let finalize = middleware::from_fn_with_state(Arc::clone(&app), response::finalize);
    let forward = middleware::from_fn_with_state(Arc::clone(&app), forward::forward);
    let api = v1::routes(&app).layer(forward).layer(finalize).with_state(Arc::clone(&app));
    let site = console::router(api, app).layer(compression::layer());
    // A router's own layers run after routing, which is too late to change the path.
    Router::new().fallback_service(site).layer(middleware::from_fn_with_state(proxy, proxy::adapt))
}
