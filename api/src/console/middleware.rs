//! The console's outermost middleware. It rejects cross-site requests, renders error pages and adds
//! security headers.

use std::sync::Arc;

use askama::Template;
use axum::body::{Body, Bytes};
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderName, HeaderValue, Method, StatusCode, Uri, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Redirect, Response};
use quorate_wire::cluster::Member;
use quorate_wire::error::{Code, Problem};

use super::api::PageError;
use super::context::{PageContext, set_cookie};
use super::form::{self, Form, Refusal};
use super::fragment::DRAWN;
use super::render::{PageResult, render};
use super::selection::{self, Selected};
use super::translate::Translate;
use super::{Console, language_choice, links, login, widgets};
use crate::server::error::ApiError;
use crate::server::middleware::csrf::check_origin;
use crate::server::middleware::proxy::Arrival;
use crate::server::request::read_body_with_timeout;

/// The content security policy: only same-origin resources, and no inline scripts or styles.
const POLICY: &str = "default-src 'self'; object-src 'none'; base-uri 'none'; \
                      form-action 'self'; frame-ancestors 'none'; connect-src 'self'";

/// List pages whose items have no page of their own.
const LISTS: [&str; 5] = ["/backfills", "/channels", "/settings", "/tokens", "/users"];

/// Default headers of every response. `no-store` keeps the Back button from showing pages after
/// sign-out. Cacheable responses, such as scripts, set their own `Cache-Control`.
const HEADERS: [(HeaderName, &str); 4] = [
    (header::CONTENT_SECURITY_POLICY, POLICY),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "same-origin"),
    (header::CACHE_CONTROL, "no-store"),
];

/// Follows the error for an unknown path behind a proxy.
const PREFIX_HINT: &str = "; if the proxy passes on a path prefix, start the server with \
                           --external-url and the console's full address";

fn may_be_proxied(parts: &Parts) -> bool {
    parts.extensions.get::<Arrival>().is_some_and(|arrival| arrival.may_be_proxied)
}

/// Whether this is a page for an authenticated user. Others must not learn the node addresses.
fn is_page(response: &Response) -> bool {
    links::is_html(response) && response.status() != StatusCode::UNAUTHORIZED
}

/// Returns the policy for such a page. It may also connect to the other nodes, so that it can fail
/// over when this node is down.
fn policy(scheme: &str, members: &[Member]) -> HeaderValue {
    let is_plain = |c: u8| c.is_ascii_alphanumeric() || b"-.:[]".contains(&c);
    let addresses = members.iter().map(|member| &member.address);
    let plain = addresses.filter(|address| address.bytes().all(is_plain));
    let nodes: String = plain.map(|address| format!(" {scheme}://{address}")).collect();
    let policy = HeaderValue::try_from(format!("{POLICY}{nodes}"));
    policy.unwrap_or(HeaderValue::from_static(POLICY))
}

#[derive(Template)]
#[template(path = "problem.html")]
struct ProblemPage<'a> {
    context: &'a PageContext,
    problem: &'a Problem,
}

pub(crate) async fn finalize(
    State(console): State<Console>,
    request: Request,
    next: Next,
) -> Response {
    let checked = check_origin(console.app.auth_mode, &request);
    let (mut parts, body) = request.into_parts();
    parts.extensions.insert(Selected::default());
    let read = async {
        checked?;
        let is_sent = parts.method == Method::POST;
        let body = if is_sent { read_body_with_timeout(body).await? } else { Bytes::new() };
        Ok::<_, ApiError>(is_sent.then(|| Form::parse(&body)))
    };
    let (mut response, form) = match read.await {
        Ok(form) => {
            let mut request = Request::from_parts(parts.clone(), Body::empty());
            request.extensions_mut().insert(form.clone().unwrap_or_default());
            (next.run(request).await, form)
        }
        Err(failure) => (PageError::from(failure).into_response(), None),
    };
    let failure = response.extensions_mut().remove::<ApiError>().map(PageError::from);
    if let Some(trouble) = failure.or_else(|| response.extensions_mut().remove()) {
        response = error_page(&console, &parts, &trouble).await;
        if let Some(form) = form {
            let (path, problem) = (parts.uri.path().to_owned(), trouble.0);
            response.extensions_mut().insert(Arc::new(Refusal { path, form, problem }));
        }
    } else if let Some(by) = form.as_ref().and_then(|it| it.all("by").next()) {
        set_cookie(&mut response, "by", by);
    }
    finish(&console, &parts, response).await
}

/// Middleware in front of the API that gives browsers an HTML page for an unknown path.
pub(crate) async fn not_found_page(
    State(console): State<Console>,
    request: Request,
    next: Next,
) -> Response {
    let accept = request.headers().get(header::ACCEPT).and_then(|accept| accept.to_str().ok());
    let wants_page = accept.is_some_and(|accept| accept.contains("text/html"));
    let path = request.uri().path().to_owned();
    if !wants_page || path.starts_with("/v1/") {
        return next.run(request).await;
    }
    let (parts, body) = request.into_parts();
    let response = next.run(Request::from_parts(parts.clone(), body)).await;
    if response.status() != StatusCode::NOT_FOUND {
        return response;
    }
    let hint = if may_be_proxied(&parts) { PREFIX_HINT } else { "" };
    let failure = ApiError::new(Code::NoSuchRoute, format!("page {path} not found{hint}"));
    let (language, failure) = (language_choice::of(&parts.headers), failure.into());
    let page = language.scope(error_page(&console, &parts, &failure)).await;
    finish(&console, &parts, page).await
}

/// Redirects a `GET` of a form's action URL to the page that has the form.
pub(crate) async fn redirect_to_form(method: Method, uri: Uri) -> PageResult {
    if method != Method::GET {
        let detail = format!("method {method} is not allowed here");
        return Err(ApiError::new(Code::MethodNotAllowed, detail).into());
    }
    let (parent, _) = uri.path().rsplit_once('/').unwrap_or_default();
    // An item without its own page redirects to its list.
    let list = LISTS.into_iter().find(|list| parent.starts_with(list));
    let parent = list.unwrap_or(if parent.is_empty() { "/" } else { parent });
    Ok(Redirect::to(parent).into_response())
}

/// Renders the error page, or the sign-in form if the user is not authenticated.
async fn error_page(console: &Console, parts: &Parts, PageError(problem): &PageError) -> Response {
    match PageContext::of(console, parts).await {
        Ok(context) => render_problem(&context, problem),
        // Without a leader, a token that this node does not know cannot be verified.
        Err(PageError(why))
            if [Code::Unauthorized, Code::TooManyFailures, Code::NoLeader]
                .iter()
                .any(|code| why.code == code.text()) =>
        {
            let is_refusal = problem.code == Code::CrossSite.text()
                || parts.uri.path() == "/sign-in"
                || (problem.code == Code::NoSuchRoute.text() && may_be_proxied(parts));
            let refusal = is_refusal.then_some(problem.detail.as_str());
            login::prompt(console, parts, &why, refusal).into_response()
        }
        Err(PageError(why)) if why.code == Code::Forbidden.text() => {
            login::without_access(&why).into_response()
        }
        Err(PageError(error)) => (StatusCode::INTERNAL_SERVER_ERROR, error.detail).into_response(),
    }
}

/// Omits the fragments that the browser already has, adapts the links to a proxy, and adds the
/// security headers.
async fn finish(console: &Console, parts: &Parts, mut response: Response) -> Response {
    if is_page(&response) {
        let scheme = console.app.nodes.scheme(&parts.extensions);
        let policy = || policy(scheme, &console.app.backend.cluster().members);
        response.headers_mut().entry(header::CONTENT_SECURITY_POLICY).or_insert_with(policy);
        if let Some(known) = parts.headers.get(DRAWN) {
            response = console.fragments.omit_unchanged(known, response).await;
        }
    }
    response = selection::keep_in_links(parts, response).await;
    if may_be_proxied(parts) {
        let refusal = parts.extensions.get::<Arc<Refusal>>();
        let shown = refusal.map_or_else(|| parts.uri.path(), |it| &it.path);
        response = links::make_relative(shown, response).await;
    }
    for (name, value) in HEADERS {
        response.headers_mut().entry(name).or_insert(HeaderValue::from_static(value));
    }
    response
}

fn render_problem(context: &PageContext, problem: &Problem) -> Response {
    let status = StatusCode::from_u16(problem.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    match render(&ProblemPage { context, problem }) {
        Ok(page) => (status, page).into_response(),
        Err(PageError(error)) => (status, error.detail).into_response(),
    }
}
