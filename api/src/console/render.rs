//! Renders a template as the response of a page handler.

use askama::Template;
use axum::response::{Html, IntoResponse, Response};
use quorate_wire::error::Code;

use super::api::Trouble;
use crate::server::error::Failure;

/// The result of a page handler.
pub(crate) type Drawn = Result<Response, Trouble>;

/// Renders a template as an HTML response.
pub(crate) fn draw(page: &impl Template) -> Drawn {
    let html = page.render();
    let broken = |error| Failure::new(Code::Internal, format!("cannot render page: {error}"));
    Ok(Html(html.map_err(broken)?).into_response())
}
