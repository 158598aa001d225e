//! Answers a refused form with its page, which then has the error and what the user has typed.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use axum::http::{Method, StatusCode, Uri};
use axum::middleware::Next;
use axum::response::Response;
use quorate_wire::encoding::ascii_url;
use quorate_wire::error::Problem;

use super::{BACK, Form};
use crate::console::links;
use crate::language::{self, Topic};

/// A form that was sent, and the reason why it has had no effect.
#[derive(Debug)]
pub(crate) struct Refusal {
    /// The path to which it was sent, which the browser now shows.
    pub(crate) path: String,
    pub(crate) form: Form,
    pub(crate) problem: Box<Problem>,
}

impl Refusal {
    pub(super) fn form_id(&self) -> &str {
        Some(self.form.one("form")).filter(|id| !id.is_empty()).unwrap_or(&self.path)
    }

    /// Returns the error about a field.
    pub(super) fn fault(&self, field: &str) -> Option<&str> {
        // The API points to a workflow's parameter and to an approval's input in the same way.
        let last = |path: &str| path.rsplit(['/', '.']).next().map(str::to_owned);
        let found = self.problem.errors.iter().find(|issue| {
            let pointer = issue.pointer.as_deref().unwrap_or_default().trim_start_matches('/');
            pointer.replace('/', ".") == field
                || field.contains('.') && last(pointer) == last(field)
        });
        found.map(|issue| issue.message.as_str())
    }
}

/// Translates an error, and leaves out its advice about the options of the CLI.
pub(crate) fn words(problem: &Problem) -> String {
    let own = problem.errors.first().filter(|_| problem.detail.starts_with("field "));
    let text = language::sentence(Topic::Error, own.map_or(&problem.detail, |it| &it.message));
    let mut clauses = text.split_inclusive([';', '；']);
    let kept = clauses.next().into_iter().chain(clauses.filter(|it| !it.contains(" --")));
    String::from_iter(kept).trim_end_matches([';', '；']).to_owned()
}

/// Middleware around all pages. If the page with the form is gone, the error page stays.
pub(crate) async fn show_again(request: Request, next: Next) -> Response {
    let is_api = |uri: &Uri| uri.path().starts_with("/v1/");
    if request.method() != Method::POST || is_api(request.uri()) {
        return next.run(request).await;
    }
    let (mut parts, body) = request.into_parts();
    let mut refused = next.clone().run(Request::from_parts(parts.clone(), body)).await;
    let Some(refusal) = refused.extensions_mut().remove::<Arc<Refusal>>() else { return refused };
    let back = Some(refusal.form.one(BACK)).filter(|it| it.starts_with('/'));
    let back = back.and_then(|it| ascii_url(it).parse().ok()).filter(|it| !is_api(it));
    (parts.method, parts.uri) = (Method::GET, back.unwrap_or(parts.uri));
    parts.extensions.insert(refusal);
    let mut page = next.run(Request::from_parts(parts, Body::empty())).await;
    if page.status() != StatusCode::OK || !links::is_html(&page) {
        return refused;
    }
    *page.status_mut() = refused.status();
    page
}
