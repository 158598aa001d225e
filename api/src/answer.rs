//! Common response headers, and the outermost middleware, which renders errors.

use std::sync::Arc;

use axum::Json;
use axum::extract::{FromRequestParts, Path, Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use quorate_model::LogIndex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use uuid::Uuid;

use crate::edge::Edge;
use crate::error::{Code, Failure, PROBLEM_JSON};
use crate::site::refuse_strangers;

/// Log index of the last change to the resource. Pass it as `?index=` to wait for the next change.
pub const INDEX: HeaderName = HeaderName::from_static("quorate-index");

/// ID of the node that served the request.
pub const NODE: HeaderName = HeaderName::from_static("quorate-node");

/// ID of the leader known to this node. Absent if it knows no leader.
pub const KNOWN_LEADER: HeaderName = HeaderName::from_static("quorate-known-leader");

/// The node's applied index when the request arrived. A stale read is at least this recent.
pub const APPLIED: HeaderName = HeaderName::from_static("quorate-applied-index");

/// Milliseconds since the node last heard from the leader or, on the leader, from a quorum.
pub const LAST_CONTACT: HeaderName = HeaderName::from_static("quorate-last-contact");

/// Byte offset in the task log at which the response starts. It can be passed as `?offset=`.
pub const LOG_OFFSET: HeaderName = HeaderName::from_static("quorate-log-offset");

/// `true` if the response is replayed from an earlier request with the same idempotency key.
pub const REPLAYED: HeaderName = HeaderName::from_static("idempotency-replayed");

/// Identifies a request in the logs. The client's value is used if it is printable.
pub const REQUEST_ID: HeaderName = HeaderName::from_static("request-id");

/// Maximum length of a client-supplied request ID, in bytes.
const REQUEST_ID_BYTES_MAX: usize = 128;

/// Maximum combined size of the path, query and headers, in bytes.
pub const HEADER_BYTES_MAX: usize = 16 * 1024;

/// The result of a handler.
pub(crate) type Answered = Result<Response, Failure>;

/// Builds a JSON response with the `Quorate-Index` header.
pub(crate) fn found<T: Serialize>(index: LogIndex, view: &T) -> Response {
    ([(INDEX, HeaderValue::from(index.0))], Json(view)).into_response()
}

/// Marks a response as replayed from an earlier request with the same idempotency key.
pub(crate) fn mark_replayed(headers: &mut HeaderMap) {
    headers.insert(REPLAYED, HeaderValue::from_static("true"));
}

/// Extractor for path parameters.
#[derive(Clone, Debug)]
pub(crate) struct At<T>(pub(crate) T);

impl<S: Send + Sync, T: DeserializeOwned + Send> FromRequestParts<S> for At<T> {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Failure> {
        let path = Path::from_request_parts(parts, state).await;
        path.map(|Path(names)| Self(names))
            .map_err(|error| Failure::new(Code::BadPath, error.body_text()))
    }
}

/// The outermost middleware. Adds the common headers and renders failures as problem details.
pub(crate) async fn seal(
    State(edge): State<Arc<Edge>>,
    mut request: Request,
    next: Next,
) -> Response {
    let id = request_id(request.headers());
    let checked = check_head(&request).and_then(|()| refuse_strangers(edge.gate, &request));
    // A forwarded request keeps the same ID on the other node.
    request.headers_mut().insert(REQUEST_ID, id.clone());
    let applied = edge.backend.cluster().applied_index;
    let path = request.uri().path().to_owned();
    let method = request.method().clone();
    let mut response = match checked {
        Ok(()) => next.run(request).await,
        Err(failure) => failure.into_response(),
    };
    if let Some(failure) = response.extensions_mut().remove::<Failure>() {
        if failure.code.status() == StatusCode::INTERNAL_SERVER_ERROR {
            let detail = failure.detail.as_str();
            tracing::error!(%method, path, request_id = ?id, detail, "internal server error");
        }
        response = render_problem(response, failure, path, &id);
    }
    let cluster = edge.backend.cluster();
    let headers = response.headers_mut();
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

fn check_head(request: &Request) -> Result<(), Failure> {
    let headers = request.headers().iter().map(|(name, value)| name.as_str().len() + value.len());
    let target = request.uri().path_and_query().map_or(0, |target| target.as_str().len());
    if headers.sum::<usize>() + target <= HEADER_BYTES_MAX {
        return Ok(());
    }
    let detail =
        format!("the path and headers together exceed the limit of {HEADER_BYTES_MAX} bytes");
    Err(Failure::new(Code::HeadersTooLarge, detail))
}

fn render_problem(
    response: Response,
    failure: Failure,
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
