//! DolphinScheduler's Open API, as a client of Quorate's REST API.
//!
//! Each request becomes in-process requests to `/v1` with the caller's token and address. This
//! crate has no state and no other access to the cluster, so roles, safeguards and the audit trail
//! are those of `/v1`, and every node gives the same answer.

mod api;
mod call;
mod center;
mod codes;
mod dinky;
mod failure;
mod family;
mod instance;
mod options;
mod params;
mod posted;
mod project;
mod routes;
mod run_settings;
mod save;
mod settings;
mod source;
mod workflow;

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::response::{IntoResponse as _, Response};
use tower::ServiceExt as _;

pub use options::{Options, ROOT};

/// Adds `/dolphinscheduler` to the router of a node.
pub fn router(node: Router, options: Options) -> Router {
    let options = Arc::new(options);
    Router::new().fallback(move |request: Request| serve(node, options, request))
}

async fn serve(node: Router, options: Arc<Options>, request: Request) -> Response {
    let Some(path) = options.route_of(request.uri().path()).map(str::to_owned) else {
        return node.oneshot(request).await.into_response();
    };
    // A change may take several requests, which must finish even if the client disconnects.
    let answer = tokio::spawn(routes::answer(node, options, path, request)).await;
    answer.unwrap_or_else(|error| failure::Failure::internal(error).into_response())
}
