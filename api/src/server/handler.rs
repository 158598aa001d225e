//! Erases the types of handlers, to shorten the build.
//!
//! Axum instantiates its service and routing code once per handler type. With one type for all
//! routes, only the extractors and the handler itself are compiled per route.

use std::sync::Arc;

use axum::extract::Request;
use axum::handler::Handler;
use axum::response::Response;
use futures_util::future::BoxFuture;

use super::context::AppState;

type Call = dyn Fn(Request, Arc<AppState>) -> BoxFuture<'static, Response> + Send + Sync;

/// A handler of any type.
#[derive(Clone)]
pub(crate) struct AnyHandler(Arc<Call>);

impl AnyHandler {
    pub(crate) fn new<T: 'static>(handler: impl Handler<T, Arc<AppState>>) -> Self {
        Self(Arc::new(move |request, app| Box::pin(handler.clone().call(request, app))))
    }
}

impl Handler<(), Arc<AppState>> for AnyHandler {
    type Future = BoxFuture<'static, Response>;

    fn call(self, request: Request, app: Arc<AppState>) -> Self::Future {
        (self.0)(request, app)
    }
}
