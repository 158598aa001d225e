//! The responses to requests that match no route.

use axum::http::{Method, Uri};
use quorate_wire::error::Code;

use crate::server::error::ApiError;

pub(super) async fn no_such_route(uri: Uri) -> ApiError {
    let path = uri.path();
    let hint = if path.find("/v1/").is_some_and(|at| at > 0) {
        "; a path prefix must be part of the server's --external-url"
    } else {
        ""
    };
    ApiError::new(Code::NoSuchRoute, format!("no route matches {path}{hint}"))
}

pub(super) async fn method_not_allowed(method: Method, uri: Uri) -> ApiError {
    ApiError::new(
        Code::MethodNotAllowed,
        format!("{} does not support the {method} method", uri.path()),
    )
}
