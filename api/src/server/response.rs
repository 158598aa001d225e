//! Common response headers, and the outermost middleware, which renders errors.

use std::sync::Arc;

use axum::Json;
use axum::extract::{MatchedPath, Request, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use quorate_model::{Actor, LogIndex};
use quorate_wire::error::{Code, PROBLEM_JSON};
use quorate_wire::header::{
    APPLIED, CLUSTER, INDEX, KNOWN_LEADER, LAST_CONTACT, MEMBERS, NODE, REQUEST_ID,
};
use serde::Serialize;
use uuid::Uuid;

use super::context::AppState;
use super::error::ApiError;
use super::middleware::auth::{Authorized, address};
use super::middleware::csrf::check_origin;
use super::refusals;

/// Maximum length of a client-supplied request ID, in bytes.
const REQUEST_ID_BYTES_MAX: usize = 128;

/// Maximum combined size of the path, query and headers, in bytes.
pub const HEADER_BYTES_MAX: usize = 16 * 1024;

/// The result of a handler.
pub(crate) type ApiResult = Result<Response, ApiError>;

/// Builds a JSON response with the `Quorate-Index` header.
pub(crate) fn found<T: Serialize>(index: LogIndex, view: &T) -> Response {
    ([(INDEX, HeaderValue::from(index.0))], Json(view)).into_response()
}

/// The outermost middleware. Adds the common headers and renders failures as problem details.
pub(crate) async fn finalize(
    State(app): State<Arc<AppState>>,
    mut request: Request,
    next: Next,
) -> Response {
    let id = request_id(request.headers());
    let checked = check_head(&request).and_then(|()| check_origin(app.auth_mode, &request));
    // A forwarded request keeps the same ID on the other node.
    request.headers_mut().insert(REQUEST_ID, id.clone());
    let applied = app.backend.cluster().applied_index;
    let path = request.uri().path().to_owned();
    let method = request.method().clone();
    let (from, route) = (address(&request), request.extensions().get::<MatchedPath>().cloned());
    let mut response = match checked {
        Ok(()) => next.run(request).await,
        Err(failure) => failure.into_response(),
    };
    if let Some(failure) = response.extensions_mut().remove::<ApiError>() {
        if failure.code.status() == StatusCode::INTERNAL_SERVER_ERROR {
            let detail = failure.detail.as_str();
            tracing::error!(%method, path, request_id = ?id, detail, "internal server error");
        }
        let actor = response.extensions_mut().remove();
        let actor = actor.unwrap_or(Actor { who: String::new(), from });
        let route = route.as_ref().map_or("unknown route", MatchedPath::as_str);
        refusals::record(&app.refusals, failure.code, actor, route);
        response = render_problem(response, failure, path, &id);
    }
    let cluster = app.backend.cluster();
    let is_authorized = response.extensions().get::<Authorized>().is_some();
    let headers = response.headers_mut();
    if let Ok(id) = HeaderValue::from_str(&cluster.id) {
        headers.insert(CLUSTER, id);
    }
    let members: Vec<&str> = cluster.members.iter().map(|member| &*member.address).collect();
    if is_authorized && let Ok(members) = HeaderValue::from_str(&members.join(",")) {
        headers.insert(MEMBERS, members);
    }
    headers.insert(REQUEST_ID, id);
    headers.insert(NODE, HeaderValue::from(cluster.node));
    headers.insert(APPLIED, HeaderValue::from(applied));
    if let Some(leader) = cluster.leader {
        headers.insert(KNOWN_LEADER, HeaderValue::from(leader));
    }
    if let Some(ms) = cluster.last_contact_ms {
        headers.insert(LAST_CONTACT, HeaderValue::from(ms));
    }
    response
}

fn check_head(request: &Request) -> Result<(), ApiError> {
    let headers = request.headers().iter().map(|(name, value)| name.as_str().len() + value.len());
    let target = request.uri().path_and_query().map_or(0, |target| target.as_str().len());
    if headers.sum::<usize>() + target <= HEADER_BYTES_MAX {
        return Ok(());
    }
    let detail =
        format!("the path and headers together exceed the limit of {HEADER_BYTES_MAX} bytes");
    Err(ApiError::new(Code::HeadersTooLarge, detail))
}

fn render_problem(
    response: Response,
    failure: ApiError,
    path: String,
    id: &HeaderValue,
) -> Response {
    let mut problem = failure.problem();
    problem.instance = path;
    problem.request_id = id.to_str().unwrap_or_default().to_owned();
    let (mut parts, _) = response.into_parts();
    parts.headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(PROBLEM_JSON));
    parts.headers.remove(header::CONTENT_LENGTH);
    let body = serde_json::to_vec(&problem).expect("a problem has string keys only");
    Response::from_parts(parts, body.into())
}

fn request_id(headers: &HeaderMap) -> HeaderValue {
    let given = headers.get(REQUEST_ID).or_else(|| headers.get("x-request-id"));
    let fit = |id: &&HeaderValue| id.len() <= REQUEST_ID_BYTES_MAX && id.to_str().is_ok();
    given.filter(fit).cloned().unwrap_or_else(|| {
        let id = Uuid::now_v7().to_string();
        HeaderValue::from_str(&id).expect("a UUID is a valid header value")
    })
}
