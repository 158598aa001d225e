//! Renders a template as the response of a page handler.

use askama::Template;
use axum::response::{Html, IntoResponse, Response};
use quorate_wire::error::Code;

use super::api::PageError;
use crate::server::error::ApiError;

/// The result of a page handler.
pub(crate) type PageResult = Result<Response, PageError>;

/// Renders a template as an HTML response.
pub(crate) fn render(page: &impl Template) -> PageResult {
    let html = page.render();
    let broken = |error| ApiError::new(Code::Internal, format!("cannot render page: {error}"));
    Ok(Html(html.map_err(broken)?).into_response())
}
