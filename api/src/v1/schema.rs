//! Serves the workflow JSON Schema and the OpenAPI document.

use std::sync::LazyLock;

use axum::Extension;
use axum::http::{HeaderValue, header};
use axum::response::IntoResponse;
use quorate_spec::JSON_SCHEMA;

use crate::server::middleware::proxy::Arrival;
use crate::server::request::RequestContext;
use crate::server::response::ApiResult;

/// The OpenAPI 3.1 document. A test generates it from the routes and their types.
pub(crate) const OPENAPI: &str = include_str!("../../openapi.json");

/// The document with a server URL that is relative to its own, and so right under any path prefix.
static RELATIVE: LazyLock<String> =
    LazyLock::new(|| OPENAPI.replacen("\"url\": \"/\"", "\"url\": \"..\"", 1));

pub(super) async fn workflow(context: RequestContext) -> ApiResult {
    serve(&context, "application/schema+json", JSON_SCHEMA)
}

pub(super) async fn api(arrival: Option<Extension<Arrival>>, context: RequestContext) -> ApiResult {
    let may_be_proxied = arrival.is_some_and(|Extension(arrival)| arrival.may_be_proxied);
    serve(&context, "application/json", if may_be_proxied { RELATIVE.as_str() } else { OPENAPI })
}

fn serve(context: &RequestContext, media: &'static str, text: &'static str) -> ApiResult {
    context.query(&[])?;
    let headers = [
        (header::CONTENT_TYPE, HeaderValue::from_static(media)),
        // Tools fetch this at every start, but it can change with an upgrade.
        (header::CACHE_CONTROL, HeaderValue::from_static("max-age=3600")),
        // The content is public, so any origin may read it.
        (header::ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue::from_static("*")),
    ];
    Ok((headers, text).into_response())
}
